"""The test cluster: running nodes and workers, one clock, and a record of what was observed.

This module injects no faults and sends no traffic: `faults.py` and `lab.py` do. Everything that a
`TestCluster` opens is closed when its context ends, also after an error.
"""

from __future__ import annotations

import asyncio
import json
import random
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Self

import aiohttp

from quorate.base.values.events import Event
from quorate.chaos.checkers.evidence import Fault
from quorate.chaos.lab import observer
from quorate.chaos.lab.history import Recorder
from quorate.chaos.lab.observer import Observer
from quorate.chaos.lab.recording_client import RecordingClient
from quorate.chaos.lab.setting import USUAL, Setting
from quorate.chaos.targets.target import Target
from quorate.client.client import Client
from quorate.client.errors import EventsGone
from quorate.client.events import EventSource
from quorate.client.send_once import SentOnce
from quorate.gateway.schema import positions

EVENTS_PATIENCE_SECONDS = 300.0  # How long the event stream keeps reconnecting while no node is up.
OPERATOR_PATIENCE_SECONDS = 120.0  # Enough for nodes that are only starting.
SEEN_SECONDS = 60.0  # Default time to wait for an event.
SESSIONS_SECONDS = 0.5  # How often the workers' session ids are read.
PAGE_SECONDS = 5.0  # Timeout for a GET request that a node answers from its own state.


class OutputLine(NamedTuple):
    """One line of a run's output, with its time in seconds since the run began."""

    at: float
    text: str
    is_detail: bool = False  # True if a reader can skip this line and still follow the run.


class Expectation(NamedTuple):
    """What was expected, what was observed, and whether they agree."""

    expected: str
    observed: str
    is_met: bool


@dataclass
class TestCluster:
    """A running cluster and everything that was recorded about it. Use it as a context manager."""

    target: Target
    narrate: Callable[[OutputLine], None] = lambda _line: None
    seed: int = 0
    setting: Setting = USUAL  # The parameters that `target` was created with.
    recorder: Recorder = field(init=False)
    story: list[OutputLine] = field(default_factory=list)
    expectations: list[Expectation] = field(default_factory=list)
    faults: list[Fault] = field(default_factory=list)
    begun_anew: list[tuple[str, float]] = field(default_factory=list)  # See `Evidence`.
    restores: list[float] = field(default_factory=list)  # See `Evidence`.
    events: list[Event] = field(default_factory=list)
    event_times: list[float] = field(default_factory=list)  # When each of `events` was seen.
    sessions: dict[str, str] = field(default_factory=dict)  # Worker's session id -> its name.
    healed: float = 0.0  # When the last fault was undone.

    def __post_init__(self) -> None:
        self.recorder = Recorder(self.now)
        self.random = random.Random(self.seed)
        self._began = time.monotonic()
        self._stack = AsyncExitStack()
        self._arrived = asyncio.Condition()
        self._events_ended = ""  # Why the event stream ended early, if it did.

    async def __aenter__(self) -> Self:
        try:
            self._stack.push_async_callback(self.target.stop)
            await self.target.start()
            self._began = time.monotonic()
            # The number of connections is unlimited, so that no client waits for a free one.
            connector = aiohttp.TCPConnector(limit=0)
            self._session = await self._stack.enter_async_context(
                aiohttp.ClientSession(connector=connector, response_class=SentOnce)
            )
            self.client = self.client_of(dict(self.target.urls))
            self.observer = await self._stack.enter_async_context(
                Observer(self.target.urls, self.now)
            )
            for watcher in (self._follow_events(), self._print_changes(), self._track_sessions()):
                self._stack.push_async_callback(_cancel_and_wait, asyncio.create_task(watcher))
        except BaseException:
            await self._stack.aclose()
            raise
        return self

    async def __aexit__(self, *_error: object) -> None:
        await self._stack.aclose()

    def now(self) -> float:
        """Seconds since the cluster was ready. All recorded times are from this clock."""
        return time.monotonic() - self._began

    def say(self, text: str, *, is_detail: bool = False) -> None:
        """Add a line to the output that the user reads."""
        line = OutputLine(self.now(), text, is_detail)
        self.story.append(line)
        self.narrate(line)

    def expect(self, expected: str, observed: object, *, is_met: bool) -> None:
        """Record what was expected and what was observed, and print both."""
        self.expectations.append(Expectation(expected, str(observed), is_met))
        self.say(f"{'as expected' if is_met else 'NOT as expected'}: {expected}; seen: {observed}")

    def client_of(self, urls: dict[str, str]) -> RecordingClient:
        """Return a recording client that reaches the nodes at these addresses."""
        return RecordingClient(self.recorder, urls, self._session)

    async def page(self, node: str, path: str) -> Any:
        """Return the JSON that *node* sends for *path*, such as `/cluster/log?limit=20`.

        Raises:
            TimeoutError: the node does not answer, or refuses.
        """
        timeout = aiohttp.ClientTimeout(total=PAGE_SECONDS)
        url = self.target.urls[node] + path
        try:
            async with self._session.get(url, timeout=timeout, raise_for_status=True) as response:
                return json.loads(await response.read())
        except aiohttp.ClientError as error:
            raise TimeoutError(f"{node} does not answer {path}: {error}") from error

    async def operate(self, name: str, **body: object) -> None:
        """Call an operation of the gateway as an operator, and repeat it until a node answers.

        The call is not part of the history.
        """
        urls = tuple(self.target.urls.values())
        async with Client(urls, patience_seconds=OPERATOR_PATIENCE_SECONDS) as client:
            await client.call(name, body)

    async def seen(
        self, is_it: Callable[[Event], bool], *, timeout_seconds: float = SEEN_SECONDS
    ) -> Event:
        """Return the first event of the run for which *is_it* is true; wait if there is none yet.

        Raises:
            TimeoutError: no such event arrived in time.
        """
        at = 0
        try:
            async with asyncio.timeout(timeout_seconds), self._arrived:
                while True:
                    for event in self.events[at:]:
                        if is_it(event):
                            return event
                    at = len(self.events)
                    if self._events_ended:
                        break
                    await self._arrived.wait()
        except TimeoutError:
            message = f"the expected event did not arrive within {timeout_seconds:g} s"
            raise TimeoutError(message) from None
        raise TimeoutError(f"the event stream ended early: {self._events_ended}")

    async def _follow_events(self) -> None:
        """Read all events. If the stream ends early, record why and make `seen` calls fail."""
        try:
            await self._read_events()
        except Exception as error:
            async with self._arrived:
                self._events_ended = str(error) or repr(error)
                self._arrived.notify_all()
            self.expect("every event can be read", self._events_ended, is_met=False)
            raise

    async def _read_events(self) -> None:
        """Read every event from the first one on. Each restore needs a new stream."""
        while True:
            try:
                await self._read_stream()
            except EventsGone:
                # Only a restore since the last event explains the gap; then open a new stream.
                # This may happen again, on a node that had not received the restored state yet.
                last_read = self.event_times[-1] if self.event_times else 0.0
                if not self.restores or last_read > self.restores[-1]:
                    raise

    async def _read_stream(self) -> None:
        """Read the events of one cluster, from any node that is up."""
        urls = tuple(self.target.urls.values())
        source = EventSource(urls, from_oldest=True, patience_seconds=EVENTS_PATIENCE_SECONDS)
        async for message in source:
            position = positions.check(message["position"]).position
            fields: dict[str, Any] = {name: message.get(name) for name in Event._fields}
            fields["detail"] = message["error"] or message["step"] or message["key"]
            fields |= {"offset": position.offset, "time_ms": message["time"]}
            async with self._arrived:
                self.events.append(Event(**fields))
                self.event_times.append(self.now())
                self._arrived.notify_all()

    async def _print_changes(self) -> None:
        """Print a line when a node's role or leader changes, or when nodes lose or gain contact."""
        await self.observer.until("every node answers", lambda views: None not in views.values())
        # Start from "no trouble", so that trouble that began during the start is reported too.
        before = {
            name: view and view._replace(trouble=None)
            for name, view in self.observer.newest.items()
        }
        while True:
            after = await self.observer.next_poll()
            for sentence in observer.changes(before, after):
                self.say(sentence)
            for sentence in observer.contacts(before, after):
                self.say(sentence, is_detail=True)
            before = dict(after)

    async def _track_sessions(self) -> None:
        """Keep polling the workers' session ids, because a restarted worker gets a new id."""
        while True:
            for name in self.target.workers:
                session = await asyncio.to_thread(self.target.session_of, name)
                if session is not None:
                    self.sessions[session] = name
            await asyncio.sleep(SESSIONS_SECONDS)


@asynccontextmanager
async def within(seconds: float, what: str) -> AsyncIterator[None]:
    """Give the `async with` block a time limit of *seconds*.

    Raises:
        TimeoutError: the block took longer. The message includes *what*, the awaited condition.
    """
    try:
        async with asyncio.timeout(seconds):
            yield
    except TimeoutError as error:
        raise TimeoutError(
            str(error) or f"timed out after {seconds:g} s waiting until {what}"
        ) from None


async def _cancel_and_wait(task: asyncio.Task[None]) -> None:
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
