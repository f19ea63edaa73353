"""What `StateMachine.state_hash` covers of the replies and events of an entry.

Nodes of different releases compare their hashes, so nothing that this module returns may change.

Since version 4, the hash covers the codes of refusals and the names and numbers in events. Messages
may be reworded and records may get new fields, and a new command needs nothing here. Versions 1 to
3 hashed whole replies and events, so their layouts and messages are kept below as released.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from operator import attrgetter
from types import MappingProxyType
from typing import Any, Final

from quorate.base.values.events import Event
from quorate.base.values.rule_versions import HASHED_CODES_FROM
from quorate.cluster.state_machine.commands import Noted, Refused, Ticked
from quorate.cluster.state_machine.flow_control.commands import SettingsChanged
from quorate.cluster.state_machine.operations.commands import Started
from quorate.cluster.state_machine.schedules.commands import ScheduleChanged
from quorate.cluster.state_machine.scheduling.commands import (
    Draining,
    Left,
    Offered,
    PauseChanged,
    Registered,
    Renewed,
)
from quorate.cluster.state_machine.tasks.commands import (
    Accepted,
    BatchCompleted,
    Removed,
    Submitted,
    SubmittedTask,
)


def hashed_values(version: int, replies: Sequence[Any], events: Sequence[Event]) -> list[Any]:
    """The plain values to hash for an entry, after which the state has this *version*."""
    if version >= HASHED_CODES_FROM:
        return [[_code(reply) for reply in replies], list(map(_event_codes, events))]
    return [_released_replies(replies), [_released_event(event) for event in events]]


def _code(reply: object) -> object:
    """The code of a refusal, or None. What an accepted command has changed shows in its events."""
    if type(reply) is Refused:
        return reply.refusal
    if type(reply) is tuple:  # One reply for each part of the command.
        return [_code(part) for part in reply]
    return None


def _fields(names: str) -> Callable[[Any], Any]:
    """Make the function that returns a tuple of the fields with these space-separated names."""
    # Without the annotation, compiled code would insist on a tuple even for a single name.
    values: Callable[[Any], Any] = attrgetter(*names.split())
    return values if " " in names else lambda record: (values(record),)


_event_codes: Final = _fields(
    "index time_ms kind task_id queue status worker_id lease_token attempt node schedule by"
)


# Versions 1 to 3.


def _released_replies(replies: Sequence[Any]) -> list[Any]:
    return [_RELEASED_REPLIES.get(type(reply), _code)(reply) for reply in replies]


def _released_refusal(refused: Refused) -> object:
    if not refused.cause:  # No release that is limited to these versions gives this refusal.
        return refused.refusal
    return refused.refusal, _RELEASED_MESSAGES[refused.cause[0]].format(*refused.cause[1:])


def _released_event(event: Event) -> Any:
    values = _event_of_version_1(event)
    if event.by is not None:
        return *values, event.schedule, event.by
    return values if event.schedule is None else (*values, event.schedule)


_event_of_version_1: Final = _fields(
    "index offset term time_ms kind task_id queue status worker_id lease_token attempt detail node"
)
_released_lease: Final = _fields(
    "task_id token type queue payload content_type attempt timeout_ms meta traceparent priority "
    "cancel_requested"
)
_RELEASED_REPLIES: Final[Mapping[type, Callable[[Any], Any]]] = MappingProxyType(
    {
        Refused: _released_refusal,
        tuple: _released_replies,
        Submitted: lambda reply: [_released_replies(reply.tasks)],
        SubmittedTask: _fields("task_id status is_duplicate"),
        Registered: _fields("worker_id"),
        Offered: lambda reply: [list(map(_released_lease, reply.leases))],
        Renewed: _fields("cancel lost drain"),
        Left: _fields("task_ids"),
        Draining: _fields("task_ids"),
        Accepted: _fields("task_id status is_duplicate"),
        BatchCompleted: _fields("refused"),
        Ticked: _fields("units"),
        Noted: _fields("is_news"),
        PauseChanged: _fields("queue is_paused is_duplicate"),
        Started: _fields("operation_id is_duplicate"),
        Removed: _fields("task_id"),
        SettingsChanged: _fields("name is_new is_duplicate"),
        ScheduleChanged: _fields("name is_new is_duplicate"),
    }
)

_TOO_EARLY: Final = "the cluster uses version {} of its rules; "
_NO_MEMORY: Final = (
    " {:,} bytes, and {:,} are left of the {:,} that all tasks may take (memory_bytes_max): "
    "try again when some have ended"
)
# By the first value of `Refused.cause`. The other values fill the gaps.
_RELEASED_MESSAGES: Final[Mapping[str, str]] = MappingProxyType(
    {
        "task_unknown": "task {} is not known: never submitted, or removed since",
        "worker_unknown": "worker {} is not known: never registered, or gone for long; register it",
        "worker_lost": "worker {} was lost: its session has ended; register anew, under another id",
        "lease_unknown": "lease {} on task {} was never given",
        "lease_superseded": "lease {} on task {} was superseded by lease {}",
        "lease_ended": "lease {} on task {} has ended: the task is {}",
        "id_conflict": "task {} is known with another body: use another id",
        "not_cancellable": "task {} is {}: it has ended already",
        "not_retryable": "task {} is {}: only a failed, cancelled or expired one is retried",
        "not_removable": "task {} is {}: only a dead letter is removed",
        "paused_full": "{} queues are paused, which is the limit: resume some",
        "settings_full": "{} queues have settings, which is the limit: reset some",
        "operation_conflict": "operation {} is known as another {}: use another id",
        "operations_full": (
            "{} operations are not finished yet, which is the limit: try again later"
        ),
        "key_conflict": "the idempotency key {!r} stands for another body: use another key",
        "keys_full": (
            "{} idempotency keys are remembered, which is the limit: "
            "try again later, or without one"
        ),
        "too_large": "the {} of task {} has {:,} bytes, the limit is {:,}",
        "no_memory_for_tasks": "tasks to come need" + _NO_MEMORY,
        "no_memory_for_schedule": "schedule {} needs" + _NO_MEMORY,
        "no_memory_for_progress": (
            "task {}: no room for {:,} bytes of progress; "
            "all tasks may take {:,} (memory_bytes_max)"
        ),
        "early_filter": _TOO_EARLY + "actions on tasks that match a filter need version 3",
        "early_schedule": _TOO_EARLY + "schedules need version 3",
        "early_limit": _TOO_EARLY + "limits need version 3",
        "schedule_unknown": "there is no schedule {}",
        "schedules_full": "a cluster can have at most {} schedules: delete one first",
        "queue_full": (
            "{:,} tasks wait in the queue {}, and its max_length is {:,}: "
            "try again when some of them have started"
        ),
        "limit_unknown": "there is no limit {}",
        "limits_full": "a cluster can have at most {} named limits: delete one first",
    }
)
