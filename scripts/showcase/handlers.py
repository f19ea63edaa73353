"""Tasks that the showcase adds to the example application. They only pretend to work."""

import asyncio
import logging
import os
import random

from quorate import Context, GiveUp, Limit, schedule, task

VERSIONS = ("v2.7.0", "v2.8.0")
IS_NEW = os.environ.get("QUORATE_CODE_VERSION") == VERSIONS[-1]

log = logging.getLogger("newsletter")
crm = Limit("crm", concurrency=2, per="tenant")
smtp = Limit("smtp", concurrency=13)


async def work(seconds: float) -> None:
    await asyncio.sleep(seconds * random.lognormvariate(0, 0.3))


@task("mail.deliver", queue="mail", limits=[smtp])
async def deliver(address: str) -> None:
    await work(0.8)
    if random.random() < 0.03:
        raise ConnectionError(f"421 the mail server of {address!r} is busy")


@task("images.resize", queue="images")
async def resize(file: str) -> str:
    await work(1.6 if IS_NEW else 0.5)
    return f"small/{file}"


@task("clicks.record", queue="events")
async def record_click(link: int) -> int:
    await work(0.04)
    return link


@task("crm.sync", limits=[crm])
async def sync(context: Context, pages: int) -> None:
    for page in range(1, pages + 1):
        await work(1)
        log.info("copied page %d of %d", page, pages)
        context.emit(f"page {page}: {random.randint(80, 100)} contacts\n")
        context.progress({"done": page, "total": pages})


@task("reports.export", queue="exports")
async def export(month: int) -> str:
    await work(2)
    return f"reports/{month}.csv"


@schedule("* * * * *")
@task("bounces.collect")
async def collect_bounces() -> None:
    await work(2)


@schedule("30 8 * * mon-fri", timezone="America/New_York")
@task("digest.send")
async def send_digest() -> None:
    await work(2)


async def charge(issue: int) -> str:
    await work(1)
    if issue == 41 and not IS_NEW:
        raise GiveUp("the payment provider answered 502 Bad Gateway")
    return f"invoice-{issue}"


@task("issues.publish")
async def publish(context: Context, issue: int) -> str:
    await context.step("render", work, 1.5)
    await context.all(context.step("resize", resize, f"{issue}-{n}.jpg") for n in range(6))
    await context.sleep("undo period", 2)
    await context.all(context.step("deliver", deliver, f"reader{n}@example.com") for n in range(24))
    return await context.step("charge", charge, issue)
