"""Logs the declarations in a worker's code that have not been applied to the cluster.

It changes nothing, because the worker may run older code than was last applied.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Iterable
from enum import Enum, auto
from functools import partial
from typing import Any

from quorate.client.client import Client
from quorate.client.declarations import Declaration, Limit, Queue
from quorate.client.errors import Forbidden, LimitUnknown, RequestRefused
from quorate.client.schedules import times_of
from quorate.client.submissions import requested
from quorate.cluster.errors import QuorateError
from quorate.worker.handler import Handler
from quorate.worker.loading.declared import declarations_in
from quorate.worker.loading.handlers import queue_of
from quorate.worker.loading.unserved import listed
from quorate.worker.schedules import HandlerSchedule

log = logging.getLogger(__name__)


class _State(Enum):
    APPLIED = auto()
    MISSING = auto()
    DIFFERENT = auto()
    UNKNOWN = auto()
    FORBIDDEN = auto()


_FORBIDDEN = (
    "this worker's token may not check whether the cluster has %s. A schedule runs only after `%s`."
    " To have it checked, give the token the role read in the schedule's queue"
)
_MESSAGES = {
    _State.MISSING: (logging.WARNING, "declared, but not applied: %s. Run `%s`"),
    _State.DIFFERENT: (logging.INFO, "the cluster differs from the code in %s; `%s` updates it"),
    _State.UNKNOWN: (logging.INFO, "not checked whether the cluster has %s; `%s` sets them"),
    _State.FORBIDDEN: (logging.WARNING, _FORBIDDEN),
}


class Declarations:
    """What *handlers* and their modules declare, and the *command* that applies it."""

    def __init__(
        self, handlers: Collection[Handler[..., Any]], others: Iterable[Declaration], command: str
    ) -> None:
        self._command = command
        self._checks = {}
        for item in declarations_in([*others, *handlers]):
            if isinstance(item, Limit):
                self._checks[f"the limit {item.name}"] = partial(_check_limit, item)
            elif item.settings:
                name = f"the settings of the queue {item.name}"
                self._checks[name] = partial(_check_queue, item)
        for handler in handlers:
            for plan in handler.schedules:
                self._checks[f"the schedule {plan.name}"] = partial(_check_schedule, handler, plan)
            if handler.require_encryption:
                name = f"require_encryption of {handler.name}"
                self._checks[name] = partial(_check_rule, handler)

    def __bool__(self) -> bool:
        return bool(self._checks)

    def log_unchecked(self) -> None:
        """Log all declarations that need the command, without asking a cluster."""
        self._log(dict.fromkeys(self._checks, _State.UNKNOWN))

    async def log_unapplied(self, client: Client) -> None:
        """Log what the cluster lacks, and what the token may not look up."""
        states = {}
        for name, check in self._checks.items():
            try:
                states[name] = await check(client)
            except QuorateError:
                states[name] = _State.UNKNOWN
        self._log(states)

    def _log(self, states: dict[str, _State]) -> None:
        for state, (level, message) in _MESSAGES.items():
            if names := [name for name in states if states[name] is state]:
                log.log(level, message, listed(names), self._command)


async def _check_limit(limit: Limit, client: Client) -> _State:
    try:
        await client.limit(limit.name)
    except LimitUnknown:
        return _State.MISSING
    return _State.APPLIED  # `create_missing` has compared its settings.


async def _check_queue(queue: Declaration, client: Client) -> _State:
    settings = (await client.queue(queue.name))["settings"]
    if queue.matches(settings):
        return _State.APPLIED
    return _State.MISSING if Queue(queue.name).matches(settings) else _State.DIFFERENT


async def _check_schedule(
    handler: Handler[..., Any], schedule: HandlerSchedule, client: Client
) -> _State:
    try:
        return await _compare_schedule(handler, schedule, client)
    except Forbidden:
        return _State.FORBIDDEN


async def _compare_schedule(
    handler: Handler[..., Any], schedule: HandlerSchedule, client: Client
) -> _State:
    try:
        stored = await client.schedule(schedule.name)
    except RequestRefused as error:
        if error.code != "schedule_unknown":
            raise
        # A token for other queues gets that error for every schedule, but is refused here.
        await client.queue(queue_of(handler))
        return _State.MISSING
    is_same = times_of({**stored}) == times_of(requested(schedule.options))
    return _State.APPLIED if is_same else _State.DIFFERENT


async def _check_rule(handler: Handler[..., Any], client: Client) -> _State:
    types = [rule["type"] for rule in (await client.call("encryption_rules"))["rules"]]
    return _State.APPLIED if handler.name in types else _State.MISSING
