"""The settings of a worker, and the registration that follows from them and its handlers."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from quorate.worker.handler import Handler
from quorate.worker.session.description import Description
from quorate.worker.tasks import options_of, queues_of

SLOTS = 4


def default_name() -> str:
    """Return a worker's default name: its host name and process id."""
    return f"{socket.gethostname()}-{os.getpid()}"


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerSettings:
    """The settings of a worker. Only omitted credentials come from environment variables.

    Args:
        urls: the nodes' addresses, as a list or a string with commas.
        name: the worker's name in lists. By default, its host name and process id.
        slots: the concurrency: how many tasks may run at the same time. By default 4, and 100 more
            for async handlers.
        lease_ahead: whether to prefetch short tasks while all slots are busy.
        queues: the queues to consume. By default, `default` and those of the handlers.
        tags: what the worker offers to tasks with the option `requires`.
        code_version: the version of your program, such as a commit.
        drain_seconds: how long running tasks may continue after `stop`.
        uses_processes: if false, `process=True` handlers run on threads, for debugging.
        process_runs_max: replace the process of such a handler after this many tasks.
        process_memory_bytes_max: replace it if it uses more memory than this after a task.
        restart_when_blocked: stop when this many slots are blocked by handlers that cannot be
            stopped. By default, never.
        keep_logs: whether to store what runs log with their tasks.
        burst: whether to end once nothing runs and none of the worker's tasks is due.
        replay: for tests, whether to replay a handler after each of its steps, or the number of its
            first steps after which to do so.
        token: as for `Client`. By default `QUORATE_TOKEN`.
        ca_file: as for `Client`. By default `QUORATE_CA_FILE`.
        client_cert: as for `Client`. By default `QUORATE_CLIENT_CERT`.
        client_key: as for `Client`. By default `QUORATE_CLIENT_KEY`.
        token_file: as for `Client`. By default `QUORATE_TOKEN_FILE`.
    """

    urls: str | Iterable[str]
    name: str = field(default_factory=default_name)
    slots: int | None = None
    lease_ahead: bool = True
    queues: Sequence[str] | None = None
    tags: Sequence[str] = ()
    code_version: str | None = None
    drain_seconds: float = 20.0
    uses_processes: bool = True
    process_runs_max: int | None = None
    process_memory_bytes_max: int | None = None
    restart_when_blocked: int | None = None
    keep_logs: bool = False
    burst: bool = False
    replay: bool | int = False
    token: str | None = field(default=None, repr=False)
    ca_file: str | Path | None = None
    client_cert: str | Path | None = None
    client_key: str | Path | None = None
    token_file: str | Path | None = None


def describe(handlers: Mapping[str, Handler[..., Any]], settings: WorkerSettings) -> Description:
    """The worker's registration. Raises `ConfigurationError` if it exceeds a limit."""
    # A program declares no options, so its type keeps those that are stored.
    declaring = {type_: handler for type_, handler in handlers.items() if not handler.is_program}
    return Description(
        name=settings.name,
        slots=SLOTS if settings.slots is None else settings.slots,
        async_types=async_types(handlers) if settings.slots is None else (),
        queues=tuple(queues_of(handlers) if settings.queues is None else settings.queues),
        types=tuple(sorted(handlers)),
        tags=tuple(settings.tags),
        code_version=settings.code_version,
        options=options_of(declaring),
        has_child_processes=all(h.in_process or h.is_program for h in handlers.values()),
        takes_large=True,
        lease_ahead=settings.lease_ahead,
        batches={type_: h.batching for type_, h in handlers.items() if h.batching},
    )


def async_types(handlers: Mapping[str, Handler[..., Any]]) -> tuple[str, ...]:
    """The types whose runs need nothing but the event loop."""
    return tuple(
        type_
        for type_, handler in sorted(handlers.items())
        if handler.is_async and not (handler.in_process or handler.batching or handler._needs_slot)
    )
