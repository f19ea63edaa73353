"""A program that follows the manual of the last release: `manual_program URL`.

It runs with the packages of that release or with the current ones, and prints what it saw as JSON.
Change it only for a break that UPGRADING.md announces, or to add what a release has brought.
"""

import asyncio
import json
import os
import sys
from collections import Counter
from decimal import Decimal
from enum import Enum
from pathlib import Path

import quorate
from quorate import (
    BlockingClient,
    Client,
    Context,
    Encrypted,
    GiveUp,
    Retry,
    Signal,
    StepFailed,
    Worker,
    WorkerSettings,
    WriteConflict,
    batch_task,
    task,
)

calls = Counter()
keys = set()
bookings = Counter()
booking_keys = set()
code = Signal[Encrypted[str]]("code")
message = Signal[Encrypted[str]]("message")


@task("double")
def double(number: int) -> int:
    return 2 * number


@task("notify", ignore_result=True)
def notify(customer: str) -> str:
    return customer


@task("fan_out")
async def fan_out(context: Context) -> list[int]:
    return await asyncio.gather(*(context.step("double", double, each) for each in (1, 2)))


@task("pay", retry_on=ConnectionError, backoff={"initial": 3_600, "max": 3_600})
def pay(customer: str, status: int) -> str:
    calls[customer] += 1
    if calls[customer] == 1:
        kind = ConnectionError if status == 503 else PermissionError
        raise kind(f"the bank answered HTTP {status}")
    return "paid"


@task("bill", max_attempts=1)
async def bill(context: Context, customer: str) -> str:
    def charge():
        keys.add(context.step_key)
        return pay(customer, 402)

    return await context.step("charge", charge)


@task("repeat")
def repeat(text: str) -> str:
    return 2 * text


@task("join")
async def join(context: Context) -> str:
    if context.deliveries == 1:
        raise Retry(after=0)
    return "".join(await context.all(context.dependencies))


def decline():
    raise GiveUp("declined")


@task("order")
async def order(context: Context, words: list[str]) -> list[str]:
    doubled = await context.all(context.step("repeat", repeat, each) for each in words)
    answer = await context.first(context.signal("answer", str), context.sleep("deadline", 600))
    try:
        await context.step("charge", decline)
    except StepFailed as failed:
        await context.step("tell", context.emit, f"{failed.step} {failed.status}")
    await context.sleep("cool-off", 0.01)
    return [*doubled, await answer]


@batch_task("count", size=3, wait=600)
def count(texts: list[str]) -> list[str]:
    return [f"{text} of {len(texts)}" for text in texts]


@task("sign_up")
def sign_up(context: Context, iban: Encrypted[str]) -> Encrypted[str]:
    is_patched = context.patched("ask-for-code").result()
    return f"{iban}/{context.signal(code).result()}" if is_patched else iban


@task("chat", output=Encrypted[str], checkpoint=Encrypted[list[str]])
async def chat(context: Context, customer: str) -> list[str]:
    said = [*(context.last_checkpoint or []), await context.signal(message)]
    if said[-1] != "bye":
        context.restart(said)
    context.emit(f"bye, {customer}")
    return said


def draw() -> bytes:
    return bytes(1_100_000)


@task("illustrate", new_thread=True)
def illustrate() -> int:
    context = Context.current()
    with context.scope("cover"):
        return len(context.step("draw", draw).using(limits={"artist": 1}).result())


@task("add")
def add(x, /, *others: int, **named: int) -> int:
    return x + sum(others) + sum(named.values())


@task("book", max_attempts=1)
async def book(context: Context, guest: str) -> str:
    def charge():
        booking_keys.add(context.step_key)
        bookings[f"pay {guest}"] += 1
        if bookings[f"pay {guest}"] == 1:
            raise ConnectionError("the bank is down")
        return f"paid {guest}"

    await context.step("reserve", lambda: bookings.update([f"reserve {guest}"]))
    return await context.step("pay", charge)


@task("quote")
async def quote(context: Context) -> str:
    price = await context.step("price", lambda: Decimal("9.90"))
    await context.sleep("think", 0.01)
    return repr(price)


@task("approve", max_attempts=1)
async def approve(context: Context) -> str:
    await context.step("ask", pay, "di", 402)
    return await context.signal("verdict", str)


class Size(Enum):
    LARGE = 3


@task("check_out")
async def check_out(context: Context, items: list[str]) -> str:
    await context.step("add a gift", items.append, "gift")
    size = await context.step("size", lambda: Size.LARGE)
    await context.submit("thank", repeat.using(delay=600), "thanks")
    await context.step("payment-url", str, "https://bank.example/7")
    receipt = await context.step("charge", decline)
    return f"{items} {size} {receipt}"


@task("export", max_attempts=1)
def export() -> str:
    return "once"


async def reach(handle, status):
    async for each in handle.watch():
        if each["status"] == status:
            return


async def use_many(client):
    notified = await client.submit_each(notify, ["ada", "bob"])
    parent = await client.submit(fan_out)
    return {
        "mapped": [each async for each in client.map(double, range(3))],
        "ignored": [await each.result(30) for each in notified],
        "copied": (await client.copy_tasks(type="notify")).copied,
        "children": (await parent.ended(timeout=30))["child_counts"],
    }


async def end_an_incident(client):
    waiting = await client.submit(pay, "ada", 503)
    dead = await client.submit(bill, "bob")
    await reach(await client.submit(pay, "cy", 403), "failed")
    await reach(waiting, "retrying")
    await reach(dead, "failed")
    symptoms = {each["kind"]: each["count"] for each in (await client.symptoms())["symptoms"]}
    await client.run_tasks_now(arguments={"customer": "ada"})
    await client.retry_tasks(error_variant="402", keep_keys=True)
    while await dead.status() == "failed":  # The action runs in the background.
        pass
    return {
        "dead letters": symptoms["dead_letters"],
        "run now": await waiting.result(30),
        "retried": await dead.result(30),
        "keys": len(keys),
        "calls": calls,
    }


async def repair(client):
    ada, bob = [await client.submit(book, guest) for guest in ("ada", "bob")]
    for handle in (ada, bob):
        await handle.ended(timeout=30)
    problems = await client.problems()
    preview = await ada.resume_preview()
    await ada.resume()
    await client.resume_tasks(type="book", over=1)
    while await bob.status() == "failed":  # The action runs in the background.
        pass
    return {
        "problems": "failing_tasks" in {each["kind"] for each in problems["problems"]},
        "preview": [group["again"] for group in preview["groups"]],
        "resumed": [await each.result(30) for each in (ada, bob)],
        "bookings": bookings,
        "booking keys": len(booking_keys),
        "oldest first": [each["data"] async for each in client.tasks(type="book", sort="oldest")],
    }


async def keep_what_was_sent(client):
    failed = await client.submit(approve)
    await reach(failed, "failed")
    await failed.signal("verdict", "late")
    await failed.resume()
    await client.set_queue("mail", max_length=5)
    return {
        "signal of a failed task": await failed.result(30),
        "undeclared type": await (await client.submit(quote)).result(30),
        "kept setting": (await client.set_queue("mail", weight=2))["max_length"],
    }


async def ask_and_settle(client):
    handle = await client.submit(check_out, ["tea"])
    url = await handle.step("payment-url", str, timeout=30)
    await reach(handle, "failed")
    await handle.resume(results={"charge#1": "paid by hand"})
    delayed = await client.submit(export.using(delay=600))
    await client.run_now(delayed.id)
    return {
        "asked step": url,
        "settled": await handle.result(30),
        "outliving": [
            each["data"] async for each in client.tasks(type="repeat", status="scheduled")
        ],
        "ended delay": await delayed.result(30),
    }


async def take_locks(client):
    tokens = []
    for _ in range(2):
        async with client.lock("export", ttl=30, timeout=30) as lock:
            tokens.append(lock.token)
    return {"tokens grow": tokens[0] < tokens[1]}


async def is_first(bucket, holder):
    try:
        await bucket.put("export", holder, if_version=0)
    except WriteConflict:
        return False
    return True


async def run_a_workflow(client):
    handle = await client.submit(order, ["a", "b"])
    await handle.signal("answer", "yes")
    parts = [await client.submit(repeat, each) for each in "xy"]
    joined = await client.submit(join.using(depends_on=parts))
    large = await client.submit(repeat, "x" * 1_100_000)
    locks = client.bucket("locks")
    messages = await client.subscribe("settings.")
    await client.publish("settings.changed", "prices")
    return {
        "message": (await anext(messages)).data,
        "order": await handle.result(timeout=30),
        "output": [each async for each in handle.output()],
        "joined": await joined.result(timeout=30),
        "large": len(await large.result(timeout=30)),
        "locked": [await is_first(locks, each) for each in "ab"],
    }


async def send_messages(client):
    await client.set_limit("artist", rate="10/hour")
    for text in ("hello", "hello", "bye"):
        chatting = await client.send(chat.submission("ada"), message, text, id=text)
    drawing = await client.submit(illustrate)
    return {
        "messages": await chatting.result(timeout=30),
        "chat output": [each async for each in chatting.output()],
        "large step": await drawing.result(timeout=30),
        "steps": [each["name"] for each in await drawing.steps()],
    }


async def control_the_flow(client):
    await client.set_limit("api", concurrency=1)
    keyed = double.using(key="k", tenant="initech", limits={"api": 1})
    handles = [await client.submit(keyed, number) for number in range(4)]
    duplicates = []
    for options in ({"unique": 3_600}, {"idempotency_key": "once"}):
        await client.submit(double.using(**options), 9)
        duplicates.append((await client.submit(double.using(**options), 9)).is_duplicate)
    await client.put_schedule("yearly", double.submission(21), cron="@yearly")
    scheduled = await client.run_schedule("yearly")
    return {
        "ordered": [await handle.result(timeout=30) for handle in handles],
        "duplicates": duplicates,
        "scheduled": await client.handle(scheduled["id"]).result(timeout=30),
        "events": [event["kind"] for event in await client.task_events(handles[0].id)],
        "sum": await (await client.submit(add, 1, 2, 3, tip=4)).result(30),
    }


def use_the_blocking_client(url):
    with BlockingClient(url) as client:
        client.submit(repeat.using(debounce=600, unique_key="page"), "first")
        debounced = client.submit(repeat.using(debounce=0.01, unique_key="page"), "last")
        items = [client.submit(count, each) for each in "abc"]
        signed = client.submit(sign_up, "DE02")
        signed.signal(code, "1234")
        client.submit(repeat.using(tenant="acme", delay=600), "personal")
        erasure = client.erase_tenant("acme")
        while client.erasure(erasure)["stage"] != "finished":
            pass
        return {
            "debounced": [debounced.is_duplicate, debounced.result(timeout=30)],
            "batch": [each.result(timeout=30) for each in items],
            "decrypted": signed.result(timeout=30),
            "stored": [*signed.task()["result"]],
            "not erased": [*client.tasks(tenant="acme")],
            "audit": [each["target"] for each in client.audit(action="erase_tenant")],
        }


HANDLERS = (
    double, notify, fan_out, pay, bill, repeat, join, order, count, sign_up, chat, illustrate, add,
    book, quote, approve, check_out, export,
)  # fmt: skip
USES = (
    use_many, end_an_incident, repair, take_locks, run_a_workflow, send_messages, control_the_flow,
    keep_what_was_sent, ask_and_settle,
)  # fmt: skip


async def main(url):
    worker = Worker(HANDLERS, WorkerSettings(urls=url, name="worker"))
    running = asyncio.create_task(worker.run())
    seen = {"package": str(Path(quorate.__file__).parent)}
    try:
        async with asyncio.timeout(240), Client(url) as client:
            for use in USES:
                seen |= await use(client)
        seen |= await asyncio.to_thread(use_the_blocking_client, url)
        sys.stdout.write(json.dumps(seen))
    finally:
        worker.stop()
        await running


if __name__ == "__main__":
    os.environ["QUORATE_ENCRYPTION_KEYS"] = "one:" + "1" * 64
    asyncio.run(main(sys.argv[1]))
