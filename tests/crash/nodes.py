"""A cluster of runner processes: starts them, sends requests, and kills them by pid.

It checks no guarantees; the ledger does.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import itertools
import json
import os
import re
import signal
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, TypeVar

from quorate.base.compiled import INTERPRETED
from quorate.cluster import codec
from quorate.cluster.state_machine.commands import Command
from quorate.runtime.child_process import PARENT_VARIABLE
from tests.crash.runner import LINE_BYTES_MAX
from tests.ports import HOST, next_port
from tests.waiting import wait_until

ANSWER_SECONDS = 20.0  # Much longer than the timeouts inside the runner process.
READY_SECONDS = 60.0
_ROOT, _RUNNER = Path(__file__).parents[2], Path("tests", "crash", "runner.py")
_UNRELEASED_OPTIONS = ("pack_bytes", "body_cache_bytes")
_STILL = "TDZX"  # proc_pid_stat(5): stopped, in an uninterruptible system call, dead, gone.

Object = dict[str, Any]
T = TypeVar("T")


class Gone(Exception):
    """The process ended before it answered: the request may have taken effect."""


class Process:
    """One runner process."""

    def __init__(self, name: str, process: asyncio.subprocess.Process, on_line: OnLine) -> None:
        self.name = name
        self.lines: list[str] = []  # The lines of its log.
        self.incarnation = ""
        self._process = process
        self._on_line = on_line
        self._numbers = itertools.count(1)
        self._asked: dict[int, asyncio.Future[Object]] = {}
        loop = asyncio.get_running_loop()
        self._started: asyncio.Future[bool] = loop.create_future()
        self._moved = asyncio.Event()
        self._readers = [loop.create_task(self._read_answers()), loop.create_task(self._read_log())]

    @property
    def pid(self) -> int:
        return self._process.pid

    @property
    def status(self) -> int | None:
        """The exit status, negative for a signal; None while it runs."""
        return self._process.returncode

    @property
    def is_running(self) -> bool:
        return self._process.returncode is None

    @property
    def is_still(self) -> bool:
        """Whether every thread is stopped, or will stop at the end of its system call."""
        tasks = Path("/proc", str(self.pid), "task")
        if not self.is_running or not tasks.is_dir():
            return True
        states = (_state(task / "stat") for task in tasks.iterdir())
        return all(state in _STILL for state in states)

    @property
    def last_words(self) -> str:
        return self.lines[-1] if self.lines else "nothing"

    async def started(self) -> bool:
        """Wait until the node serves requests. Return False if the process exits first."""
        return await asyncio.shield(self._started)

    async def ended(self) -> int:
        """Wait until the process has exited and its log is read, and return its exit status."""
        await asyncio.wait(self._readers)
        assert self._process.stdin is not None
        self._process.stdin.close()
        with contextlib.suppress(ConnectionError):  # The process has not read some requests.
            await self._process.stdin.wait_closed()
        return await self._process.wait()

    async def ask(self, do: str, **arguments: Any) -> Object:
        """Send a request and return the runner's answer; see `runner.ACTIONS`.

        Raises:
            Gone: the process ended first.
        """
        if not self.is_running:
            raise Gone(self.name)
        number = next(self._numbers)
        future = self._asked[number] = asyncio.get_running_loop().create_future()
        assert self._process.stdin is not None
        self._process.stdin.write(
            json.dumps({"number": number, "do": do, **arguments}).encode() + b"\n"
        )
        try:
            async with asyncio.timeout(ANSWER_SECONDS):
                answer: Object = await future
                return answer
        finally:
            self._asked.pop(number, None)

    async def line(self, pattern: str, *, timeout_seconds: float = READY_SECONDS) -> str:
        """Wait for a log line that matches *pattern*, and return the first one.

        Raises:
            TimeoutError: there was none in time, or the process ended without it.
        """
        expression = re.compile(pattern)
        async with asyncio.timeout(timeout_seconds):
            seen = 0
            while True:
                self._moved.clear()
                for line in self.lines[seen:]:
                    if expression.search(line):
                        return line
                seen = len(self.lines)
                if self._readers[1].done():
                    raise TimeoutError(f"{self.name} ended without a line like {pattern!r}")
                await self._moved.wait()

    def signal(self, number: signal.Signals) -> None:
        """Send a signal; do nothing if the process has ended."""
        if self.is_running:
            self._process.send_signal(number)

    async def _read_answers(self) -> None:
        assert self._process.stdout is not None
        while line := await self._process.stdout.readline():
            row = json.loads(line)
            if "event" in row:
                self.incarnation = row["incarnation"]
                self._started.set_result(True)
            elif (future := self._asked.get(row["number"])) is not None and not future.done():
                future.set_result(row)
        await self._process.wait()
        if not self._started.done():
            self._started.set_result(False)
        for future in self._asked.values():
            if not future.done():
                future.set_exception(Gone(self.name))

    async def _read_log(self) -> None:
        assert self._process.stderr is not None
        while line := await self._process.stderr.readline():
            text = line.decode(errors="replace").rstrip("\n")
            self.lines.append(text)
            self._on_line(self.name, text)
            self._moved.set()
        await self._process.wait()
        self._moved.set()


OnLine = Callable[[str, str], None]


class Nodes:
    """A cluster, by default of three nodes, each with its own data directory and address."""

    def __init__(self, directory: Path, *, size: int = 3, **options: Any) -> None:
        self.options = options
        self.interpreted: set[str] = set()  # Nodes that run no compiled modules.
        # The source directory of each node that runs another version of Quorate.
        self.roots: dict[str, Path] = {}
        names = [f"node{number}" for number in range(1, size + 1)]
        self.data = {name: directory / name for name in names}
        self.addresses = {name: f"{HOST}:{next_port()}" for name in names}
        self.newest: dict[str, Process] = {}  # Each node's latest process, running or ended.
        self.log: list[tuple[str, str]] = []  # Every log line of every process.
        self._kept_log = directory / "nodes.log"
        self._processes: list[Process] = []

    @property
    def names(self) -> list[str]:
        return list(self.addresses)

    @property
    def running(self) -> list[Process]:
        """The processes that run and have reported that they serve."""
        return [p for p in self.newest.values() if p.is_running and p.incarnation]

    def __getitem__(self, name: str) -> Process:
        return self.newest[name]

    async def launch(self, name: str, *, crash_at: str = "") -> Process:
        """Start a node with its data directory; it may exit at once."""
        running = self.newest.get(name)
        assert running is None or not running.is_running, f"{name} is already running"
        options = {
            "node_id": name,
            "members": self.addresses,
            "data": str(self.data[name]),
            "http": f"http://{name}.example:80",
            "lease_seconds": 600.0,
            **self.options,
        }
        for option in _UNRELEASED_OPTIONS if name in self.roots else ():
            options.pop(option, None)
        environment = {k: v for k, v in os.environ.items() if not k.startswith("QUORATE_")}
        root = self.roots.get(name, _ROOT)
        environment |= {
            PARENT_VARIABLE: str(os.getpid()),
            "PYTHONPATH": str(root),
            "QUORATE_CRASH_AT": crash_at,
        }
        if name in self.interpreted:
            environment[INTERPRETED] = "1"
        process = await asyncio.create_subprocess_exec(
            sys.executable,
            str(root / _RUNNER),
            json.dumps(options),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            limit=LINE_BYTES_MAX,
            env=environment,
        )
        self.newest[name] = started = Process(name, process, self._note)
        self._processes.append(started)
        return started

    async def start(self, *names: str) -> None:
        """Start these nodes, or all, and wait until each serves."""
        started = [await self.launch(name) for name in names or self.names]
        for process in started:
            is_serving = await process.started()
            assert is_serving, f"{process.name} ended at its start: {process.last_words}"

    async def start_the_ended(self) -> None:
        """Start all nodes that do not run."""
        ended = [n for n in self.names if n not in self.newest or not self.newest[n].is_running]
        if ended:
            await self.start(*ended)

    async def kill(self, *names: str) -> None:
        """Send SIGKILL to all the given nodes, then wait until they have exited."""
        for name in names:
            self.newest[name].signal(signal.SIGKILL)
        for name in names:
            await self.newest[name].ended()

    async def still(self, *names: str) -> None:
        """Send SIGSTOP, and wait until all threads have stopped."""
        for name in names:
            self.newest[name].signal(signal.SIGSTOP)

        async def are_still() -> bool:
            return all(self.newest[name].is_still for name in names)

        await self.until(are_still, f"{', '.join(names)} to stand still")

    def _note(self, name: str, line: str) -> None:
        self.log.append((name, line))
        with self._kept_log.open("a") as file:
            file.write(f"{name} {line}\n")

    async def close(self) -> None:
        """End all processes."""
        running = [process for process in self._processes if process.is_running]
        for process in running:
            process.signal(signal.SIGKILL)
        for process in self._processes:
            await process.ended()

    # Requests.

    async def propose(self, name: str, command: Command[Any], **arguments: Any) -> Object:
        """Propose through one node; the result is "done", "refused" or "unknown"."""
        packed = base64.b64encode(codec.pack_command(command)).decode()
        try:
            return await self.newest[name].ask("propose", command=packed, **arguments)
        except Gone as error:
            return {"fate": "unknown", "error": repr(error)}

    async def statuses(self) -> list[Object]:
        """The status of every running node."""
        answers = await asyncio.gather(
            *(process.ask("status") for process in self.running), return_exceptions=True
        )
        for answer in answers:
            if isinstance(answer, BaseException) and not isinstance(answer, Gone):
                raise answer
        return [answer for answer in answers if isinstance(answer, dict)]

    async def leader(self) -> str:
        """Wait until a node serves as the leader, and return its name."""

        async def serving() -> str | None:
            leaders = [s for s in await self.statuses() if s["is_serving"]]
            return max(leaders, key=lambda s: s["term"])["node_id"] if leaders else None

        return await self.until(serving, "a leader that serves")

    async def make_lead(self, name: str) -> bool:
        """Make *name* the leader; return False if it ends meanwhile."""

        async def leads() -> bool:
            try:
                status = await self.newest[name].ask("status")
                if not status["is_serving"]:
                    await self.newest[name].ask("lead", to=name)
            except Gone:
                return True
            return bool(status["is_serving"])

        await self.until(leads, f"{name} to lead")
        return self.newest[name].is_running

    async def all_level(self, *, seconds: float = READY_SECONDS) -> list[Object]:
        """Wait until every node runs, is a member, and has applied the same index."""

        async def level() -> list[Object] | None:
            statuses = await self.statuses()
            indexes = {status["applied_index"] for status in statuses}
            return statuses if self._all_are_members(statuses) and len(indexes) == 1 else None

        return await self.until(level, "all nodes at one index", seconds=seconds)

    async def whole(self, *, seconds: float = READY_SECONDS) -> list[Object]:
        """Wait until every node runs, is a member and follows the same leader."""

        async def whole() -> list[Object] | None:
            statuses = await self.statuses()
            leaders = {s["leader"] if s["has_quorum"] else None for s in statuses}
            return statuses if self._all_are_members(statuses) and len(leaders) == 1 else None

        return await self.until(whole, "all nodes to follow one leader", seconds=seconds)

    def _all_are_members(self, statuses: list[Object]) -> bool:
        """Whether every node runs, knows the members, and is one of them with its current disk."""
        are_bound = all(s["is_member"] and s["stage"] == "FORMED" for s in statuses)
        return are_bound and len(statuses) == len(self.names)

    def packs(self) -> list[Path]:
        """The files of all nodes that hold bodies."""
        return [file for data in self.data.values() for file in data.glob("*.pack")]

    def count_lines(self, pattern: str) -> int:
        """Count the lines in all logs that match *pattern*."""
        expression = re.compile(pattern)
        return sum(1 for _, line in self.log if expression.search(line))

    async def until(
        self, holds: Callable[[], Awaitable[T | None]], what: str, *, seconds: float = READY_SECONDS
    ) -> T:
        try:
            return await wait_until(holds, what=what, timeout_seconds=seconds)
        except TimeoutError as error:
            for name, process in self.newest.items():
                error.add_note(f"{name} (exit status {process.status}): {process.last_words}")
            raise


def _state(stat: Path) -> str:
    """The state of a thread: one letter, as in proc_pid_stat(5); X if it has ended."""
    try:
        return stat.read_text().rpartition(")")[2].split()[0]
    except (FileNotFoundError, ProcessLookupError):
        return "X"
