"""Keeps a worker's session alive through a separate process, `heartbeat_process.py`.

With a separate process, heartbeats continue even while a handler blocks the worker's event loop or
holds the GIL, so the worker keeps its leases. If no process can be started, a thread sends the
heartbeats. In that case, a handler that holds the GIL does stop the heartbeats.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import mmap
import os
import socket
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, Protocol, Self

from quorate.base.system.children import popen_options
from quorate.base.system.files import handle_of
from quorate.base.system.loops import keep_reading
from quorate.base.system.sockets import socket_pair
from quorate.client.credentials import Credentials
from quorate.client.known_cluster import known_cluster
from quorate.client.rotation import Rotation
from quorate.client.urls import without_password
from quorate.logs import Rarely
from quorate.runtime.threads import real_popen
from quorate.worker.session import heartbeat_process, watch_board
from quorate.worker.session.lease_board import LeaseBoard

FROZEN_OVERRUN_SECONDS = 60  # How long a retry waits for a worker that does not respond.
RESTART_SECONDS = 0.5  # The pause before a process that has ended is replaced.
CAN_USE_PROCESS = not getattr(sys, "frozen", False)  # A frozen program has no Python to start.

log = logging.getLogger(__name__)


class HeartbeatListener(Protocol):
    """Receives the responses to heartbeats, on the worker's event loop."""

    def count_blocked_slots(self) -> int:
        """Return how many slots cannot take tasks. Called before each heartbeat."""

    def find_places(self) -> dict[str, str]:
        """Return the heartbeat's field `places`. Called after `count_blocked_slots`."""

    def arriving_after(self) -> int | None:
        """Return the last lease that has arrived, if newer ones may be crossing a slow link."""

    def on_orders(self, worker_id: str, orders: Mapping[str, Any]) -> None:
        """Handle the response to a successful heartbeat.

        *orders* lists the tasks to cancel and the lost leases, and says whether to drain.
        """

    def on_session_over(self, worker_id: str) -> None:
        """The worker's session has ended."""

    def on_silence(self, url: str) -> None:
        """A heartbeat to the node at *url* failed."""


@dataclass(frozen=True, slots=True)
class Beat:
    """The worker session to keep alive, and its heartbeat interval."""

    worker_id: str
    interval_seconds: float  # A third of the lease duration.
    slots: int
    overrun_seconds: int = 0  # How long after its timeout a run may keep its lease.

    @property
    def frozen_overrun_seconds(self) -> int:
        """The same while the worker does not respond, and so can neither report nor restart."""
        board = watch_board.current
        if board is not None and board.watch.kills_when_frozen:
            return 0  # After the kill, the timeout would count as a crash.
        return min(self.overrun_seconds, FROZEN_OVERRUN_SECONDS)

    @property
    def answer_seconds(self) -> float:
        """The timeout of a heartbeat. It leaves time to try another node before the lease ends.

        A node that finds no leader returns 503 after 5 s. That response arrives before this timeout
        if the lease duration is more than 10 s.
        """
        return 1.5 * self.interval_seconds


class HeartbeatSender:
    """Keeps a worker's latest session alive while the context manager is open."""

    def __init__(
        self,
        urls: Sequence[str],
        listener: HeartbeatListener,
        credentials: Credentials | None = None,
    ) -> None:
        self._credentials = credentials or Credentials.given()
        self.leases = LeaseBoard()  # The leases that heartbeats renew.
        self._nodes = Rotation(urls)
        self._cluster = known_cluster(urls)
        self._listener = listener
        self._loop = asyncio.get_running_loop()
        self._beat: Beat | None = None
        self._rarely = Rarely(log)
        self._link: socket.socket | None = None  # The socket to the process or thread, if any.
        self._rest = b""  # The incomplete last line that was read from the socket.
        self._has_replied = False  # Whether the current process or thread has sent a message.
        self._process: subprocess.Popen[bytes] | None = None
        self._can_use_process = CAN_USE_PROCESS
        self._restart: asyncio.TimerHandle | None = None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_raised: object) -> None:
        if self._restart is not None:
            self._restart.cancel()
        self._end()
        self.leases.close()

    def prefer(self, url: str) -> None:
        """Try the node at *url* first for heartbeats, because the worker is connected to it."""
        self._nodes.prefer(url)
        self._send_session()

    def keep(self, beat: Beat) -> None:
        """Keep this session alive from now on, instead of the previous one."""
        self._beat = beat
        if self._link is None and self._restart is None:
            self._begin()
        self._send_session()

    def _begin(self) -> None:
        self._restart = None
        self._rest = b""
        self._has_replied = False
        self._link, theirs = socket_pair()
        self._link.setblocking(False)
        self._stop_reading = keep_reading(self._link, self._read)
        if self._can_use_process:
            try:
                self._process = _start_process(theirs, self.leases.descriptor)
            except OSError as error:
                self._give_up_process(str(error))
            else:
                theirs.close()
        if self._process is None:
            threading.Thread(
                target=_run_in_thread,
                args=(theirs, self.leases.memory),
                name="heartbeat",
                daemon=True,
            ).start()
        self._send_session()

    def _end(self) -> None:
        """End the process or thread. Neither holds anything that needs cleanup."""
        if self._link is not None:
            self._stop_reading()
            self._link.close()
            self._link = None
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None

    def _give_up_process(self, why: str) -> None:
        self._can_use_process = False
        log.warning(
            "cannot start a process for heartbeats (%s): a thread sends them instead, and handlers"
            " that hold the GIL for too long lose their tasks",
            why,
        )

    def _send_session(self) -> None:
        beat = self._beat
        if beat is not None:
            self._send(
                worker_id=beat.worker_id,
                interval_seconds=beat.interval_seconds,
                answer_seconds=beat.answer_seconds,
                slots=beat.slots,
                overrun_seconds=beat.overrun_seconds,
                frozen_overrun_seconds=beat.frozen_overrun_seconds,
                urls=list(self._nodes),
                cluster_id=self._cluster.id,
                credentials=asdict(self._credentials),
            )

    def _send(self, **message: object) -> None:
        if self._link is not None:
            with contextlib.suppress(OSError):  # If the process has ended, `_read` will notice.
                self._link.send(json.dumps(message).encode() + b"\n")

    def _read(self, chunk: bytes) -> None:
        if not chunk:
            self._replace()
            return
        *lines, self._rest = (self._rest + chunk).split(b"\n")
        for line in lines:
            self._receive(*json.loads(line))

    def _replace(self) -> None:
        """Start a new process, or a thread if the last process ended before sending any message."""
        self._end()
        if self._can_use_process and not self._has_replied:
            self._give_up_process("it ended at once")
        self._restart = self._loop.call_later(RESTART_SECONDS, self._begin)

    def _receive(self, kind: str, *content: Any) -> None:
        self._has_replied = True
        if kind == "ask":
            self._send(
                blocked_slots=self._listener.count_blocked_slots(),
                places=self._listener.find_places(),
                arriving_after=self._listener.arriving_after(),
            )
        elif kind == "orders":
            self._listener.on_orders(*content)
        elif kind == "over":
            worker_id, *refusal = content
            if refusal:
                log.error("the nodes have refused all heartbeats for a whole lease: %s", *refusal)
            self._listener.on_session_over(worker_id)
        else:  # The kind is "failed".
            url, why = content
            reason = f"{without_password(url)}: {why}"
            self._rarely.warn("heartbeat failed, trying the next node", reason)
            self._listener.on_silence(url)


def _start_process(link: socket.socket, leases: int) -> subprocess.Popen[bytes]:
    """Start an isolated process, so that only the worker gets Ctrl-C."""
    handles = (link.fileno(), handle_of(leases))
    root = str(Path(__file__).parents[2])
    board = watch_board.current
    watch = board.watch._replace(descriptor=handle_of(board.watch.descriptor)) if board else None
    # Run it without `site` and the user's environment variables, which it does not need.
    arguments = ["-I", "-S", heartbeat_process.__file__, root, json.dumps(watch)]
    arguments += map(str, (*handles, os.getpid()))
    options = popen_options(arguments, {}, (*handles, watch.descriptor) if watch else handles)
    options["stdout"] = subprocess.DEVNULL
    return real_popen()(**options)


def _run_in_thread(link: socket.socket, leases: mmap.mmap) -> None:
    with link:
        heartbeat_process.HeartbeatLoop(link, leases, worker_pid=None).run()
