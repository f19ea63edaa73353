"""`quorate lab up`: run the lab's cluster, print what happens, and serve the user's commands."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from quorate.chaos.lab import observer
from quorate.chaos.lab.observer import Observer
from quorate.chaos.playground.connection import Answer, listening
from quorate.chaos.playground.orders import Order, Playground
from quorate.chaos.targets.local import LocalTarget
from quorate.cluster.errors import QuorateError
from quorate.node.local.cluster import LocalSettings

URL_VARIABLE = "QUORATE_URL"


class LastLines:
    """Keeps the last line that each process wrote, which usually says why it ended."""

    def __init__(self) -> None:
        self.of: dict[str, str] = {}

    def on_line(self, name: str, line: str) -> None:
        """Keep the line, unless it is empty."""
        if line.strip():
            self.of[name] = line.strip().removeprefix("quorate: ")

    def on_exit(self, name: str, status: int) -> None:
        """Ignore the exit. The lab checks whether a process is running when it needs to know."""


async def run_lab(
    *,
    nodes: int,
    workers: int,
    http_port: int,
    lease_seconds: float,
    election_seconds: float,
    say: Callable[[str], None],
) -> None:
    """Run the lab until the user enters `quorate lab down`, or the coroutine is cancelled."""
    lines = LastLines()
    with TemporaryDirectory(prefix="quorate-lab-", ignore_cleanup_errors=True) as data:
        settings = LocalSettings(
            data=Path(data),
            nodes=nodes,
            workers=workers,
            http_port=http_port,
            lease_seconds=lease_seconds,
            election_seconds=election_seconds,
            reports=Path(),
        )
        target = LocalTarget(settings, lines)
        say(f"starting {nodes} nodes and {workers} workers; their data is in {data}")
        try:
            await target.start()
            await _obey(target, lines, say)
        finally:
            say("stopping all processes of the lab")
            await target.stop()


async def _obey(target: LocalTarget, lines: LastLines, say: Callable[[str], None]) -> None:
    async with Observer(target.urls, time.monotonic) as seen:
        heard: list[str] = []

        def tell(sentence: str) -> None:
            heard.append(sentence)
            say(sentence)

        playground = Playground(target, newest=seen.newest, tell=tell, last_lines=lines.of)

        async def answer(order: Order) -> Answer:
            heard.clear()
            try:
                rows = await playground.carry_out(order)
            except (QuorateError, TimeoutError) as error:
                return {"error": str(error)}
            return {"said": list(heard), "rows": rows}

        await seen.until("every node answers", lambda views: None not in views.values())
        say(await _greeting(target, seen))
        async with listening(answer):
            telling = asyncio.create_task(_tell_changes(seen, say))
            try:
                await playground.is_over.wait()
            finally:
                telling.cancel()
                with suppress(asyncio.CancelledError):
                    await telling


async def _greeting(target: LocalTarget, seen: Observer) -> str:
    first, *_others = target.urls.values()
    return (
        f"ready: {await seen.leader()} leads\n\n"
        f"  dashboard:   {first}/\n"
        f"  to connect:  export {URL_VARIABLE}={','.join(target.urls.values())}\n"
        "  to try:      quorate lab kill node1\n"
        "               quorate lab status\n"
        "               quorate lab heal\n\n"
        "Enter the commands in a second terminal. Ctrl-C stops the lab.\n"
    )


async def _tell_changes(seen: Observer, say: Callable[[str], None]) -> None:
    before = dict(seen.newest)
    while True:
        after = await seen.next_poll()
        for sentence in observer.changes(before, after):
            say(sentence)
        before = dict(after)
