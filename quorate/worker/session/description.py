"""How a worker describes itself to the cluster when it registers."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

from quorate.base.errors import ConfigurationError
from quorate.base.values.constants import WORKER_QUEUES_MAX, WORKER_TAIL, WORKER_TYPES_MAX
from quorate.base.values.step_values import NEWEST_REPLAY
from quorate.protocol.wire.ids import new_id, random_bits, uuid7, wall_ms
from quorate.worker.session.actions import Object

TAIL_VARIABLE = "QUORATE_WORKER_TAIL"  # The supervisor of `--workers` sets it.


def worker_ids() -> Callable[[], str]:
    """Makes ids for sessions. They have one tail, so the cluster knows that they fail alike."""
    tail = os.environ.get(TAIL_VARIABLE) or new_tail()
    # The rest is drawn anew, because `new_id` changes only the tail within a millisecond.
    return lambda: uuid7(wall_ms(), random_bits(74))[:-WORKER_TAIL] + tail


def new_tail() -> str:
    """The end of the ids of one command's workers."""
    return new_id()[-WORKER_TAIL:]


@dataclass(frozen=True, slots=True, kw_only=True)
class Description:
    """The body of a registration, except the worker's id."""

    name: str
    slots: int
    queues: tuple[str, ...]
    types: tuple[str, ...]
    async_types: tuple[str, ...] = ()  # `ASYNC_SLOTS` of their tasks need no slot.
    tags: tuple[str, ...] = ()
    code_version: str | None = None
    options: Mapping[str, Object] | None = None  # By type.
    has_child_processes: bool = False  # Whether all handlers run in child processes.
    takes_large: bool = False  # Whether the worker fetches data over 1 MiB.
    is_round_robin: bool = False  # Whether its queues take turns.
    lease_ahead: bool = True  # Whether to prefetch tasks. This is not sent with the registration.
    batches: Mapping[str, Object] | None = None  # By task type. It is sent with each offer.
    replay: int = NEWEST_REPLAY

    def __post_init__(self) -> None:
        for what, count, count_max in (
            ("task types", len(self.types), WORKER_TYPES_MAX),
            ("queues", len(self.queues), WORKER_QUEUES_MAX),
        ):
            if count > count_max:
                raise ConfigurationError(
                    f"the worker has {count:,} {what}, the limit is {count_max:,}: divide them"
                    " among several workers"
                )

    def registration(self, worker_id: str) -> Object:
        """The body of the `register` call."""
        body: dict[str, object] = {
            "id": worker_id,
            "name": self.name,
            "slots": self.slots,
            "queues": self.queues,
            "types": self.types,
            "tags": self.tags,
            "steps": True,
            **self.abilities(),
        }
        if self.code_version is not None:
            body["code_version"] = self.code_version
        if self.options is not None:
            body["options"] = self.options
        if self.takes_large:
            body["large"] = True
        if self.is_round_robin:
            body["round_robin"] = True
        if self.has_child_processes:
            body["child_processes"] = True
        return body

    def abilities(self) -> Object:
        """The fields that a registration has, and that each offer with leases repeats."""
        further = {"async_types": self.async_types} if self.async_types else {}
        return {"replay": self.replay, "starts": True, **further}

    def without(self, field: str | None) -> Description:
        """Return a copy without the option at *field*, such as `options.images.resize.timeout`.

        If *field* is None or names no task type, all options are left out.
        """
        return replace(self, options=self._options_without(field or ""))

    def _options_without(self, field: str) -> Mapping[str, Object] | None:
        options = self.options or {}
        types = [type_ for type_ in options if field.startswith(f"options.{type_}.")]
        if not types:
            return None
        type_ = max(types, key=len)  # The name of a type may have dots, so several may match.
        name = re.split(r"[.[]", field.removeprefix(f"options.{type_}."))[0]
        of_type = options[type_]
        rest = {other: value for other, value in of_type.items() if other != name}
        is_found = len(rest) < len(of_type)
        others = {other: value for other, value in options.items() if other != type_}
        # If the option is not found, drop all of the type's, so that the next try differs.
        return (others | {type_: rest}) if rest and is_found else others
