"""`quorate lab up`: run the lab's cluster, print what happens, and serve the user's commands."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from quorate.base.errors import QuorateError
from quorate.chaos.lab import observer
from quorate.chaos.lab.observer import Observer
from quorate.chaos.lab_command.connection import Reply, listening
from quorate.chaos.lab_command.orders import Order, Playground
from quorate.chaos.targets.local import LocalTarget
from quorate.node.local.cluster import LocalSettings

URL_VARIABLE = "QUORATE_URL"


class LastLines:
    """Keeps the last line that each process wrote, which usually says why it ended."""

    def __init__(self) -> None:
        self.by_name: dict[str, str] = {}

    def on_line(self, name: str, line: str) -> None:
        """Keep the line, unless it is empty."""
        if line.strip():
            self.by_name[name] = line.strip().removeprefix("quorate: ")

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
            await _serve_orders(target, lines, say)
        finally:
            say("stopping all processes of the lab")
            await target.stop()


async def _serve_orders(target: LocalTarget, lines: LastLines, say: Callable[[str], None]) -> None:
    async with Observer(target.urls, time.monotonic) as watcher:
        messages: list[str] = []

        def tell(sentence: str) -> None:
            messages.append(sentence)
            say(sentence)

        playground = Playground(target, newest=watcher.newest, tell=tell, last_lines=lines.by_name)

        async def handle(order: Order) -> Reply:
            messages.clear()
            try:
                rows = await playground.carry_out(order)
            except (QuorateError, TimeoutError) as error:
                return {"error": str(error)}
            return {"said": list(messages), "rows": rows}

        await watcher.until("every node answers", lambda views: None not in views.values())
        say(await _welcome_text(target, watcher))
        async with listening(handle):
            printing = asyncio.create_task(_print_changes(watcher, say))
            try:
                await playground.is_over.wait()
            finally:
                printing.cancel()
                with suppress(asyncio.CancelledError):
                    await printing


async def _welcome_text(target: LocalTarget, watcher: Observer) -> str:
    first, *_ = target.urls.values()
    return (
        f"ready: {await watcher.leader()} leads\n\n"
        f"  dashboard:   {first}/\n"
        f"  to connect:  export {URL_VARIABLE}={','.join(target.urls.values())}\n"
        "  to try:      quorate lab kill node1\n"
        "               quorate lab status\n"
        "               quorate lab heal\n\n"
        "Enter the commands in a second terminal. Ctrl-C stops the lab.\n"
    )


async def _print_changes(watcher: Observer, say: Callable[[str], None]) -> None:
    before = dict(watcher.newest)
    while True:
        after = await watcher.next_poll()
        for sentence in observer.changes(before, after):
            say(sentence)
        before = dict(after)
