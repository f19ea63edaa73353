"""Run the example application under load on a local cluster, to look at the dashboard.

    python -m scripts.showcase                                        # until Ctrl-C
    python -m scripts.showcase --healthy                              # only a paused queue
    python -m scripts.showcase --picture docs/images/dashboard.png    # takes eleven minutes

The cluster gets a deployment that slows one type down, a customer who has used up a limit, a failed
workflow and a paused queue. The picture needs Chromium, and looks best with the font Inter.
"""

import argparse
import asyncio
import io
import itertools
import math
import os
import random
import shutil
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from playwright.async_api import async_playwright

from quorate import Client
from quorate.node.local.cluster import LocalCluster, LocalSettings, raft_port_for
from scripts.showcase import handlers

EXAMPLE = "examples.newsletter.tasks"
MODULES = (EXAMPLE, handlers.__name__)
CUSTOMERS = ("bakery", "bookshop", "cinema", "museum", "gym")
TICK_SECONDS = 0.5


async def show(data: Path, *, port: int, nodes: int, healthy: bool, picture: Path | None) -> None:
    settings = LocalSettings(
        data=data,
        nodes=nodes,
        workers=0,
        http_port=port,
        raft_port=raft_port_for(port),
        modules=MODULES,
        slots=16,
        keep_logs=True,
    )
    async with LocalCluster(settings) as cluster, Client(cluster.urls) as client:
        await cluster.start()
        await deploy(cluster, client, handlers.VERSIONS[0])
        print(f"Dashboard: {cluster.urls[0]}/", flush=True)
        async with asyncio.TaskGroup() as group:
            load = group.create_task(submit_for_ever(client))
            await client.pause_queue("exports")
            for month in range(1, 13):
                await client.submit(handlers.export.using(tenant="museum"), month)
            if healthy:
                print("Ready.", flush=True)
                await load
            failed = await client.submit(handlers.publish.using(tenant="bookshop"), 41)
            await asyncio.sleep(390 if picture else 45)
            await deploy(cluster, client, handlers.VERSIONS[1])
            await client.submit(handlers.publish.using(tenant="cinema"), 42)
            for pages in () if picture else (1, 3_600, 7_200, 5):
                await client.submit(handlers.sync.using(tenant="florist"), pages)
            await asyncio.sleep(230 if picture else 30)
            print("Ready.", flush=True)
            if picture:
                await failed.resume()
                await take_picture(cluster.urls[0], picture)
                load.cancel()


async def deploy(cluster: LocalCluster, client: Client, version: str) -> None:
    """Replace all workers with two that have this version."""
    await cluster.wait_ready()
    command = (sys.executable, "-m", "quorate", "apply", "--url", cluster.urls[0], *MODULES)
    await asyncio.to_thread(subprocess.run, command, check=True, stdout=subprocess.DEVNULL)
    old = await client.workers()
    os.environ["QUORATE_CODE_VERSION"] = version
    for number in (1, 2):
        await cluster.start_worker(f"worker-{len(old) + number}")
    await cluster.wait_ready()
    for worker in old:
        await client.drain(worker["id"])


async def submit_for_ever(client: Client) -> None:
    """Submit about fifteen tasks a second, in waves."""
    for tick in itertools.count():
        seconds = tick * TICK_SECONDS
        wave = 1 + 0.45 * math.sin(seconds / 33) + 0.2 * math.sin(seconds / 12)
        address = f"reader{tick}@example.com"
        per_second = (
            (10, "mail.deliver", address),
            (3, "clicks.record", tick),
            (2, "images.resize", f"{tick}.jpg"),
            (0.2, "crm.sync", 3),
            (0.1, f"{EXAMPLE}.write_draft", "the new season"),
            (0.1, f"{EXAMPLE}.send_welcome", address),
        )
        submissions = [
            client.submit(type_, value, tenant=tenant)
            for rate, type_, value in per_second
            for tenant in random.choices(
                CUSTOMERS, (8, 5, 3, 2, 1), k=int(rate * wave * TICK_SECONDS + random.random())
            )
        ]
        await asyncio.gather(asyncio.sleep(TICK_SECONDS), *submissions)


async def take_picture(url: str, path: Path) -> None:
    from PIL import Image  # noqa: PLC0415  Only the picture needs it.

    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(
            executable_path=shutil.which("chromium"), args=["--no-sandbox", "--disable-gpu"]
        )
        tab = await browser.new_page(
            viewport={"width": 1360, "height": 855}, device_scale_factor=1.5, color_scheme="dark"
        )
        await tab.goto(f"{url}/#/?range=10m")
        await tab.locator(".chart").first.wait_for()
        picture = Image.open(io.BytesIO(await tab.screenshot()))
        await browser.close()
    picture.quantize(method=Image.Quantize.MAXCOVERAGE, kmeans=1).save(path, optimize=True)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--port", type=int, default=5000, help="default: %(default)s")
    parser.add_argument("--nodes", type=int, default=3, help="default: %(default)s")
    scene = parser.add_mutually_exclusive_group()
    scene.add_argument("--healthy", action="store_true", help="only pause a queue")
    scene.add_argument("--picture", type=Path, help="save a picture of the overview, and stop")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with TemporaryDirectory() as data, suppress(KeyboardInterrupt):
        os.environ["NEWSLETTER_DATABASE"] = f"sqlite:///{data}/newsletter.db"
        subprocess.run([sys.executable, "-m", "examples.newsletter.database"], check=True)
        asyncio.run(show(Path(data), **vars(options)))


if __name__ == "__main__":
    main()
