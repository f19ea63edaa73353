"""`Limit` and `Queue`: settings of the cluster that a program declares beside its tasks.

A declaration does no I/O, and imports neither the client nor the worker. Workers and
`quorate apply` set the declared values in the cluster.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Literal, Required, TypedDict, Unpack

from quorate.base.values.constants import (
    COUNT_MAX,
    LENGTH_MAX,
    LIMITS_OF_TASK_MAX,
    PAYLOAD_BYTES_MAX,
    TENANTS_WEIGHTED_MAX,
    WEIGHT_MAX,
)
from quorate.protocol.validation import field_types
from quorate.protocol.wire.timestamps import Duration, in_seconds
from quorate.runtime.mistakes import suggestion


class Rate(TypedDict, total=False):
    """How many tasks may start in a period. The starts are spread evenly over it."""

    count: Required[int]
    seconds: Required[Duration]
    burst: int  # How many may start at once after an idle period; 1 if omitted.


class QueueSettings(TypedDict, total=False):
    """The settings of a queue. A setting that is None is turned off."""

    max_concurrency: int | None  # How many of its tasks may run at the same time.
    rate: Rate | str | None
    max_length: int | None  # How many of its tasks may wait.
    # This queue's relative share of the task starts on workers that serve several queues.
    weight: int | None
    tenant_concurrency: int | None  # How many tasks of each tenant may run at the same time.
    tenant_rate: Rate | str | None
    # Each tenant's relative share of task starts. The default is 1.
    tenant_weights: Mapping[str, int] | None


class LimitSettings(TypedDict, total=False):
    """The settings of a limit. A setting that is None is turned off."""

    concurrency: int | None  # How many units all running tasks together may use.
    rate: Rate | str | None  # How many units they may use in a period, such as "10/minute".
    per: Literal["tenant"] | None  # With "tenant", each tenant has a separate limit.


class Declaration:
    """A name with settings. Two declarations are equal if they declare the same."""

    __slots__ = ("name", "settings")

    def __init__(self, name: str, settings: Mapping[str, Any]) -> None:
        self.name: str = self._checked(name, "name", _check_name, name)
        # The fields of the request that sets them, without those that have their defaults.
        self.settings: dict[str, Any] = {}
        for field, value in settings.items():
            if value is not None:
                checked = self._checked(name, field, _CHECKS[field], value)
                if checked != _DEFAULTS.get(field):
                    self.settings[field] = checked

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Declaration) or type(other) is not type(self):
            return NotImplemented
        return (self.name, self.settings) == (other.name, other.settings)

    def __hash__(self) -> int:
        return hash(self.name)

    def __repr__(self) -> str:
        settings = (f"{field}={value!r}" for field, value in self.settings.items())
        return f"{type(self).__name__}({', '.join((repr(self.name), *settings))})"

    def matches(self, shown: Mapping[str, Any]) -> bool:
        """Whether the settings that the cluster reports for a limit or a queue equal these."""
        settings = {field: shown[field] for field in _CHECKS if shown.get(field) is not None}
        return self.settings == {
            field: value for field, value in settings.items() if value != _DEFAULTS.get(field)
        }

    def _checked(self, name: str, field: str, check: Callable[[Any], Any], value: Any) -> Any:
        try:
            return field_types.check_part(field, check, value)
        except field_types.Invalid as error:
            path, message = error.errors[0]
            raise ValueError(f"{type(self).__name__} {name!r:.64}: {path} {message}") from None


class Limit(Declaration):
    """A limit that tasks of any queue can share.

    Args:
        name: the limit's name in the cluster.
        concurrency: how many units running tasks may use together.
        rate: how many units they may use in a period: a text such as "10/minute", or a `Rate`.
        per: with "tenant", each tenant has a separate limit.

    Raises:
        ValueError: a value is invalid, or there is neither a concurrency nor a rate.

    Examples:
        ```python
        crm = Limit("crm", rate="10/minute", per="tenant")

        @task(limits=[crm])
        def sync_contact(address: str) -> None: ...
        ```
    """

    __slots__ = ()

    def __init__(
        self,
        name: str,
        *,
        concurrency: int | None = None,
        rate: Rate | str | None = None,
        per: Literal["tenant"] | None = None,
    ) -> None:
        super().__init__(name, {"concurrency": concurrency, "rate": rate, "per": per})
        if concurrency is None and rate is None:
            raise ValueError(f"Limit {name!r}: give concurrency, rate, or both")


class Queue(Declaration):
    """A queue with its settings.

    Args:
        name: the queue's name.
        **settings: its `QueueSettings`.

    Raises:
        TypeError: a setting is unknown.
        ValueError: a value is invalid.

    Examples:
        ```python
        images = Queue("images", max_concurrency=5)

        @task(queue=images)
        def resize(path: str) -> None: ...
        ```
    """

    __slots__ = ()

    def __init__(self, name: str, **settings: Unpack[QueueSettings]) -> None:
        known = QueueSettings.__annotations__.keys()
        if unknown := sorted(settings.keys() - known):
            raise TypeError(
                f"Queue {name!r}: unknown setting {unknown[0]}; there are {', '.join(known)}"
                + suggestion(unknown[:1], known)
            )
        super().__init__(name, settings)


# The option `limits`: limits or their names, of which a task uses one unit each, or a mapping from
# them to numbers of units.
LimitUnits = Sequence[Limit | str] | Mapping[Any, int]


def name_of(named: Declaration | str) -> str:
    """The name of a declaration. Everything else is passed on unchanged."""
    return named.name if isinstance(named, Declaration) else named


def units_by_name(limits: LimitUnits) -> dict[str, int]:
    """The option `limits` as a request has it.

    Raises:
        TypeError: *limits* is neither a list nor a mapping of limits or their names.
        ValueError: it is larger than any request.
    """
    if isinstance(limits, str) or not isinstance(limits, Mapping | Sequence):
        raise TypeError(f"limits must be a list such as [crm] or a mapping, not {limits!r:.64}")
    if len(limits) > PAYLOAD_BYTES_MAX:  # It would take seconds to look at each.
        raise ValueError(f"limits must have at most {LIMITS_OF_TASK_MAX} items, has {len(limits)}")
    for limit in limits:
        if not isinstance(limit, Limit | str):
            raise TypeError(f"limits must contain limits or their names, not {limit!r:.64}")
    if isinstance(limits, Mapping):
        return {name_of(limit): units for limit, units in limits.items()}
    return dict.fromkeys(map(name_of, limits), 1)


def with_limits(own: LimitUnits | None, added: LimitUnits) -> LimitUnits:
    """The limits after `using(limits=added)`. 0 units remove a limit, and `[]` removes all.

    Raises:
        TypeError: as `units_by_name`.
    """
    if not units_by_name(added):
        return added
    merged = units_by_name(own or ()) | units_by_name(added)
    declared = {limit.name: limit for limit in (*(own or ()), *added) if isinstance(limit, Limit)}
    return {declared.get(name, name): units for name, units in merged.items() if units != 0}


_UNITS = {"second": 1, "minute": 60, "hour": 3_600, "day": 86_400}
_SECONDS = {
    name: seconds for unit, seconds in _UNITS.items() for name in (unit, f"{unit}s", unit[0])
} | {"": 1, "min": 60}
_RATE = re.compile(r"(\d{1,12}) */ *(?=\w)(\d{1,12}(?:\.\d+)?)? *([a-z]*)", re.ASCII)


def parse_rate(text: str) -> dict[str, float]:
    """Read a rate such as `10/minute`, `100/5 minutes`, `10/m` or, in seconds, `10/60`.

    Raises:
        ValueError: *text* is not a rate.
    """
    match = _RATE.fullmatch(text.strip())
    count, amount, unit = match.groups("") if match else ("", "", "")
    if unit not in _SECONDS or not (amount or unit):
        raise ValueError(
            "must be a count and a period (second, minute, hour, day, or a number of seconds), "
            f"such as 10/minute, 100/5 minutes or 10/60, not {text!r:.64}"
        )
    seconds = float(amount or 1) * _SECONDS[unit]
    return {"count": int(count), "seconds": int(seconds) if seconds.is_integer() else seconds}


def _check_rate(rate: object) -> dict[str, Any]:
    try:
        fields = parse_rate(rate) if isinstance(rate, str) else rate
    except ValueError as error:
        raise field_types.refused(str(error)) from None
    if not isinstance(fields, Mapping) or fields.keys() - {"burst"} != {"count", "seconds"}:
        raise field_types.refused(
            "must be a text such as '10/minute', or a mapping with count, seconds and optionally "
            f"burst, not {field_types.format_value(rate)}"
        )
    period_ms = field_types.check_part(".seconds", _check_period, in_seconds(fields["seconds"]))
    return {
        "count": field_types.check_part(".count", _check_count, fields["count"]),
        "seconds": field_types.number(period_ms),
        "burst": field_types.check_part(".burst", _check_count, fields.get("burst", 1)),
    }


_check_name = field_types.name()
_check_count = field_types.integer(1, COUNT_MAX)
_check_period = field_types.thousandths(1, 315_360_000)  # Ten years.
_check_weight = field_types.integer(1, WEIGHT_MAX)
_check_weights = field_types.object_of(
    field_types.text(characters_max=128), _check_weight, entries_max=TENANTS_WEIGHTED_MAX
)
# A copy of the routes' validation rules, which would import the server. A test compares the two.
_CHECKS: Mapping[str, Callable[[Any], Any]] = {
    "concurrency": _check_count,
    "rate": _check_rate,
    "per": field_types.one_of({"tenant": "tenant"}),
    "max_concurrency": _check_count,
    "max_length": field_types.integer(1, LENGTH_MAX),
    "weight": _check_weight,
    "tenant_concurrency": _check_count,
    "tenant_rate": _check_rate,
    "tenant_weights": lambda value: _check_weights(
        dict(value) if isinstance(value, Mapping) else value
    ),
}
_DEFAULTS: Mapping[str, object] = {"weight": 1, "tenant_weights": {}}
