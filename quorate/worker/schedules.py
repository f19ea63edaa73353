"""The `@schedule` decorator, which defines schedules beside their handler.

It only records the schedules. `quorate worker` and `quorate apply` create them in the cluster.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple, TypeVar, Unpack, get_args

from quorate.base.errors import ConfigurationError
from quorate.base.schedule_times import check_cron, check_interval, zone_of
from quorate.client.schedules import ScheduleOptions, requested_options
from quorate.client.submissions import Submission, without_none
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.wire.timestamps import in_seconds
from quorate.runtime.mistakes import suggestion
from quorate.worker.context import NotStarted
from quorate.worker.handler import Handler

H = TypeVar("H", bound=Handler[..., Any])

# A copy of the route's rules, which would import the server. A test compares the two.
_CHECKS: Mapping[str, Callable[[Any], Any]] = {
    "name": field_types.name(),
    "every": field_types.thousandths(1, 315_360_000),  # Ten years.
    "jitter": field_types.thousandths(0, 86_400),
    "overlap": field_types.one_of({word: word for word in get_args(types.Overlap)}),
    "catch_up": field_types.one_of({word: word for word in get_args(types.CatchUp)}),
    "starts_at": field_types.instant,
    "ends_at": field_types.instant,
}


class HandlerSchedule(NamedTuple):
    """A schedule that `@schedule` defines."""

    name: str
    arguments: Mapping[str, Any]  # The arguments of the handler, by name.
    options: ScheduleOptions


def schedule(
    cron: str | Sequence[str] | None = None,
    /,
    *,
    name: str | None = None,
    arguments: Mapping[str, Any] | None = None,
    **options: Unpack[ScheduleOptions],
) -> Callable[[H], H]:
    """Run a handler at the times of a cron expression, or in intervals of `every` seconds.

    Write `@schedule` above `@task`.

    Args:
        cron: a cron expression, or a list of up to 16.
        name: the schedule's name. By default, it is the task's type.
        arguments: those of the handler, by name.
        **options: the `ScheduleOptions`, such as `every` and `timezone`.

    Raises:
        ValueError: the name or the value of an option is invalid.
        TypeError: an option is missing or unknown, or the handler does not accept the arguments.

    Examples:
        ```python
        @schedule("0 3 * * *", timezone="Europe/Berlin")
        @task
        def nightly_report() -> None: ...
        ```
    """
    if cron is not None:
        options["cron"] = cron
    unknown = options.keys() - ScheduleOptions.__annotations__.keys()
    if unknown:
        hint = suggestion(unknown, [*ScheduleOptions.__annotations__, "name", "arguments"])
        raise TypeError(f"unknown options of a schedule: {', '.join(sorted(unknown))}{hint}")
    options = without_none(options)
    _check_times(options)
    _check_values({**options, "name": name} if name else options)

    def decorate(handler: H) -> H:
        if not isinstance(handler, Handler):
            if hasattr(handler, "aenqueue"):
                raise TypeError("for a task of Django, import `schedule` from quorate.django")
            raise TypeError(f"{handler!r} is not a handler: write @schedule above @task")
        added = HandlerSchedule(name or handler.name, arguments or {}, options)
        if any(added.name == other.name for other in handler.schedules):
            raise TypeError(
                f"{handler.name} has two schedules called {added.name!r}: give each a `name`"
            )
        try:
            handler.check(dict(added.arguments))
        except NotStarted as error:
            raise TypeError(f"{error}; set arguments with @schedule(arguments={{…}})") from None
        handler.schedules += (added,)
        return handler

    return decorate


def _check_times(options: ScheduleOptions) -> None:
    if ("cron" in options) == ("every" in options):
        raise TypeError("a schedule needs either a cron expression or `every`")
    expressions: Any = options.get("cron", ())
    for expression in (expressions,) if isinstance(expressions, str) else expressions:
        try:
            check_cron(expression)
        except ValueError as error:
            raise ValueError(f"invalid cron expression {expression!r}: {error}") from None
    if (timezone := options.get("timezone")) is not None:
        zone_of(timezone)
        if isinstance(seconds := in_seconds(options.get("every")), int | float):
            try:
                check_interval(seconds * 1000, timezone)
            except ValueError as error:
                raise ValueError(f"the timezone of a schedule {error}") from None


def _check_values(options: Mapping[str, Any]) -> None:
    values: dict[str, Any] = {}
    for name, value in requested_options(options).items():
        try:
            values[name] = _CHECKS[name](value) if name in _CHECKS else None
        except field_types.Invalid as error:
            raise ValueError(f"the option {name} of a schedule {error.errors[0][1]}") from None
    if values.keys() >= {"starts_at", "ends_at"} and values["ends_at"] < values["starts_at"]:
        raise ValueError("the option ends_at of a schedule must not be before starts_at")


class Stated(NamedTuple):
    """A schedule that a program defines: its task, and its options."""

    task: Submission[Any]
    options: ScheduleOptions


def schedules_of(handlers: Iterable[Handler[..., Any]]) -> dict[str, Stated]:
    """Collect the schedules of the handlers, by name.

    Raises:
        ConfigurationError: two handlers have a schedule with the same name.
    """
    types: dict[str, str] = {}
    by_name: dict[str, Stated] = {}
    for handler in handlers:
        for entry in handler.schedules:
            if (other := types.setdefault(entry.name, handler.name)) != handler.name:
                raise ConfigurationError(
                    f"two handlers have a schedule called {entry.name!r}: {other!r} and "
                    f"{handler.name!r}"
                )
            by_name[entry.name] = Stated(handler.submission_by_name(entry.arguments), entry.options)
    return dict(sorted(by_name.items()))
