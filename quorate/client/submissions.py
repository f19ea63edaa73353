"""Submissions: a task's type, data and options before it is sent. Does no I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from numbers import Integral
from typing import (
    TYPE_CHECKING,
    Any,
    Generic,
    Literal,
    NotRequired,
    ParamSpec,
    Protocol,
    TypedDict,
    TypeVar,
    Unpack,
    cast,
)

from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.client.change_times import new_time
from quorate.client.declarations import LimitUnits, Queue, name_of, units_by_name
from quorate.client.errors import RequestRefused, may_blame_value
from quorate.client.long_fields import check_options
from quorate.client.other_options import our_options
from quorate.conversion.annotations import Annotation, short_repr
from quorate.conversion.copies import copied
from quorate.conversion.encryption.envelopes import deterministic, has_envelope, is_marked
from quorate.conversion.encryption.keys import check_comparable
from quorate.conversion.refusals import explained
from quorate.conversion.reports import UNDECLARED
from quorate.conversion.values import from_text, to_text
from quorate.protocol.wire.ids import new_id
from quorate.protocol.wire.timestamps import Duration, PointInTime, in_seconds, of_caller
from quorate.runtime.mistakes import suggestion, warn

if TYPE_CHECKING:
    from quorate.client.sendable import Sendable

P = ParamSpec("P")
Options = TypeVar("Options", bound=Mapping[str, Any])
R_co = TypeVar("R_co", covariant=True)


class Backoff(TypedDict, total=False):
    """The delay before a failed task is tried again."""

    initial: Duration | None
    multiplier: float | None
    max: Duration | None
    jitter: float | None  # The fraction by which a delay may randomly vary, up or down.


class HasId(Protocol):
    """A task that has been submitted, such as a handle."""

    @property
    def id(self) -> str: ...


class HasType(Protocol):
    """A task type, such as a handler made by `@task`."""

    @property
    def name(self) -> str: ...


class Notify(TypedDict):
    """The type of the task that the cluster submits when a task ends in one of the ways `on`."""

    type: str | HasType
    queue: NotRequired[str | None]  # Instead of the queue of that type.
    on: NotRequired[Sequence[Literal["completed", "failed", "cancelled", "expired"]] | None]


# `make reference` writes the fields from the table in `task_options.py`.
class TaskOptions(TypedDict, total=False):
    """Options that a task type can set for all its tasks. One that is None has its default.

    `limits` is a list such as `[crm]`, or with units, `{crm: 3}`.
    """

    queue: str | Queue | None  # Queue of the task.
    # Tasks with a higher priority start first: each level is a head start of five minutes.
    priority: Literal["low", "normal", "high", "critical"] | int | None
    max_attempts: int | None  # Number of attempts before the task fails; 4 by default.
    backoff: Backoff | None  # Exponential backoff between attempts.
    timeout: Duration | None  # Time limit for one attempt, in seconds.
    ttl: Duration | None  # Seconds that the task may wait before it expires.
    retention: Duration | None  # Seconds to keep the task after it has ended.
    requires: Sequence[str] | None  # Tags that the worker must have.
    # Your own key-value pairs of strings, stored with the task and sent to its worker.
    meta: Mapping[str, str] | None
    # Maps the name of each limit that applies to the task to the number of units that the task uses
    # while it runs.
    limits: LimitUnits | None
    # Each time the task ends, the cluster submits a task of the given type, whose data describes
    # the outcome.
    notify: Notify | HasType | str | None


class MapOptions(TypedDict, total=False):
    """The options of `Handler.map`."""

    ordered: bool
    timeout: Duration | None
    in_flight: int


# `make reference` writes the fields from the table in `task_options.py`.
class SubmitOptions(TaskOptions, total=False):
    """All options of a submission: those of its type, and those for a single task."""

    id: str | None  # A UUID of your choice.
    # Seconds to wait before the first run; cannot be combined with `run_at`.
    delay: Duration | None
    # Time before which the task does not start; cannot be combined with `delay`.
    run_at: PointInTime | None
    # Resubmitting the same key and body returns the existing task.
    idempotency_key: str | int | None
    key: str | int | None  # Ordering key.
    # What happens to later tasks with the same `key` if all attempts of this task fail.
    key_on_failure: Literal["continue", "hold"] | None
    tenant: str | int | None  # The tenant that the task belongs to, for example a customer.
    # Skip the submission if an equal task exists.
    unique: Literal["waiting", "unfinished"] | Duration | None
    # For `unique` and `debounce`, compare this text instead of the data.
    unique_key: str | int | None
    # Run once, this many seconds after the last submission with the same `unique_key`, with the
    # newest data.
    debounce: Duration | None
    # For `debounce`, the longest wait in seconds after the first submission.
    debounce_max: Duration | None
    debounce_version: int | None  # For `debounce`, a number that grows with each change.
    debounce_at: PointInTime | None  # For `debounce`, when the change was made.
    origin: str | None  # Id of the task whose handler submits this task.
    # The task is blocked until the tasks with these ids have completed.
    depends_on: Sequence[str | HasId] | None
    # What happens if a task in `depends_on` does not complete.
    on_dependency: Literal["cancel", "run"] | None
    # Whether the values that the child emits are also added to its parent's output.
    forward_output: bool | None


# A node also accepts the request's other fields, as in `client.submit("add", data=[1, 2])`.
_ACCEPTED = frozenset({*SubmitOptions.__annotations__, "argument", "data", "origin_tenant", "type"})
_ONE_VALUE = '. After the name of a type, pass the arguments as one dict, such as {"x": 1, "y": 2}'


def warn_of_unknown(type_: str, options: Mapping[str, object], advice: str = "") -> None:
    """Warn if an option is unknown. The task may be submitted much later, and is refused then."""
    if not _ACCEPTED.issuperset(options):
        unknown = sorted(options.keys() - _ACCEPTED)
        hint = our_options(unknown) or suggestion(unknown, SubmitOptions.__annotations__) or advice
        warn(f"unknown options for task type {type_!r}: {', '.join(unknown)}{hint}")


def without_none(options: Options) -> Options:
    """Return a copy of *options* without those that are None, and so have their defaults."""
    return cast("Options", {name: value for name, value in options.items() if value is not None})


def own_options(options: Options) -> Options:
    """Like `without_none`, and with copies of the lists and dicts, which the caller may reuse."""
    own: Any = {}
    for name, value in options.items():
        if value is not None:
            own[name] = value.copy() if type(value) in (list, dict) else value
    return own


# Options that need no conversion. A submission that has no others takes a shortcut.
_SENT_AS_GIVEN = frozenset({"id", "idempotency_key", "key", "meta", "priority", "queue", "tenant"})
_NAMES = ("idempotency_key", "key", "tenant", "unique_key")


def requested(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return *options* as fields of a request, with seconds and with names of declarations."""
    if None in options.values():
        options = without_none(options)
    # These may be integers, such as a database's ids, but are sent as text. A bool is `Integral`
    # too, but stays as it is, so that validation refuses it.
    for name in _NAMES:
        if name in options and type(value := options[name]) not in (str, bool):
            options = {**options, name: str(int(value)) if isinstance(value, Integral) else value}
    if _SENT_AS_GIVEN.issuperset(options) and type(options.get("queue")) is not Queue:
        return {**options}
    plain = {name: in_seconds(value) for name, value in options.items()}
    if isinstance(plain.get("backoff"), dict):
        plain["backoff"] = requested(plain["backoff"])
    if "queue" in plain and type(plain["queue"]) is Queue:
        plain["queue"] = name_of(plain["queue"])
    if "limits" in plain:
        plain["limits"] = units_by_name(plain["limits"])
    if isinstance(plain.get("debounce_at"), PointInTime):
        plain["debounce_at"] = of_caller(plain["debounce_at"])
    if "depends_on" in plain:
        plain["depends_on"] = _ids_of(plain["depends_on"])
    if "notify" in plain:
        plain["notify"] = _notification_of(plain["notify"])
    return plain


def _ids_of(tasks: object) -> list[object]:
    # An iterator would be empty the second time, and the task would then wait for nothing.
    if isinstance(tasks, str | bytes) or not isinstance(tasks, Collection):
        raise TypeError(f"depends_on must be a list of ids or handles, not {short_repr(tasks)}")
    if len(tasks) > PAYLOAD_BYTES_MAX:  # It would take seconds to look at each.
        check_options({"depends_on": tasks if isinstance(tasks, list) else list(tasks)})
    if any(isinstance(task, Submission) for task in tasks):
        raise TypeError("depends_on takes ids or handles: give the submission an `id`, and use it")
    return [getattr(task, "id", task) for task in tasks]


def _notification_of(notify: object) -> dict[str, object]:
    fields: dict[str, Any] = dict(notify) if isinstance(notify, Mapping) else {"type": notify}
    if hasattr(fields.get("type"), "submission"):  # A handler.
        fields["type"] = fields["type"].name
    if isinstance(fields.get("on"), tuple):
        fields["on"] = list(fields["on"])
    return without_none(fields)


def entries_of(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return *options* with each entry of `meta` as an option `meta.NAME`."""
    entries = dict(options)
    if isinstance(entries.get("meta"), Mapping):
        entries |= {f"meta.{name}": text for name, text in entries.pop("meta").items()}
    return entries


def implicit_names(submission: Submission[Any]) -> list[str]:
    """Return the options that a declaration or a middleware has added, and nobody has changed."""
    if not submission._implicit:
        return []
    present, added = entries_of(submission.options), entries_of(submission._implicit)
    return [name for name, value in added.items() if present.get(name) == value]


# This value of a submission's `argument` field means that the data maps the handler's parameter
# names to values.
ALL_ARGUMENTS = "*"
_NO_OPTIONS: Mapping[str, Any] = {}


class Submission(Generic[R_co]):
    """A task that has not been submitted yet. In `Submission[R]`, `R` is the type of its result.

    Args:
        type_: the name of the task's type.
        data: what its handler gets. The submission keeps a copy.
        **options: its `SubmitOptions`. An unknown one causes a warning.

    Attributes:
        type: the name of the task's type.
        data: the task's data.
        options: a dict of its options.
    """

    __slots__ = ("_implicit", "_typed", "argument", "data", "options", "reports", "returns", "type")

    def __init__(
        self: Submission[Any],
        type_: str,
        data: Sendable = None,
        /,
        **options: Unpack[SubmitOptions],
    ) -> None:
        if options:
            warn_of_unknown(type_, options, _ONE_VALUE)
            options = own_options(options)
        self.type = type_
        self.data = None if data is None else copied(data)
        self.options: Any = options  # Not `SubmitOptions`, whose values may be None.
        # The options that the caller did not choose, as they were added. None: this is unknown.
        self._implicit: Mapping[str, Any] | None = _NO_OPTIONS
        self.argument: str | None = None  # The handler's parameter that gets the data.
        self._typed: Collection[str] = ()  # The handler's parameters that have a declared type.
        self.returns: Annotation | None = None  # The annotated type of the handler's result.
        self.reports = UNDECLARED  # The types of its output, progress and checkpoint.

    def __repr__(self) -> str:
        options = (f"{name}={value!r}" for name, value in self.options.items())
        return f"Submission({', '.join((repr(self.type), short_repr(self.data), *options))})"

    def __copy__(self) -> Submission[R_co]:
        # Each child of a workflow is copied twice, and the usual way takes five times as long.
        other: Submission[R_co] = Submission(self.type)
        other.data, other.options, other._implicit = self.data, self.options, self._implicit
        other.argument, other._typed = self.argument, self._typed
        other.returns, other.reports = self.returns, self.reports
        return other

    def to_json(self) -> str:
        """Return JSON text from which `from_json` makes a submission of the same task.

        The text has an id only if the options have one. A `delay` still counts from the moment at
        which the task is submitted.

        Raises:
            TypeError, ValueError, OverflowError: the data or an option cannot be sent.
        """
        body = self.body()
        if "id" not in self.options:
            del body["id"]
        try:
            return to_text(body)
        except Exception as error:
            check_options(body)
            check_data([self], error)
            raise

    @staticmethod
    def from_json(text: str | bytes) -> Submission[Any]:
        """Read what `to_json` wrote. Data, options and the later result have their JSON forms.

        Args:
            text: the JSON text.

        Raises:
            ValueError: *text* is not such a submission.
        """
        body = from_text(text)
        if type(body) is not dict or type(body.get("type")) is not str:
            raise ValueError(
                f"a submission must be an object with a `type`, not {short_repr(body)}"
            )
        argument, names = body.pop("argument", None), body.pop("implicit", None)
        submission: Submission[Any] = Submission(body.pop("type"))
        submission.data = body.pop("data", None)
        submission.options = body  # No warning of unknown options: the writer has got one.
        submission.argument = argument
        submission._implicit = None  # Unknown, unless the text lists them.
        if type(names) is list:
            entries = entries_of(body)
            submission._implicit = {name: entries[name] for name in entries if name in names}
        return submission

    def body(self) -> dict[str, Any]:
        """Return the request body. It has an id, so that resending it creates no second task."""
        body: dict[str, Any] = {"id": new_id(), "type": self.type, "data": self.data}
        if self.options:
            body |= requested(self.options)
            if "run_at" in body:
                body["run_at"] = of_caller(body["run_at"])
            if "debounce" in body:
                self._add_time(body)
            if self.argument == ALL_ARGUMENTS and is_marked(self.data):
                body["data"] = comparable(self.data, self.options)
            # The cluster compares a repetition with the first submission, except for these options.
            if ("id" in self.options or "idempotency_key" in body) and self._implicit is not None:
                body["implicit"] = implicit_names(self)
        if self.argument is not None:
            body["argument"] = self.argument
        return body

    def _add_time(self, body: dict[str, Any]) -> None:
        """Date a debounced submission, so that a late delivery does not replace newer data."""
        if "debounce_at" not in body:
            body["debounce_at"] = new_time()
            if "id" in self.options:  # A repeated call with this id would have a later time.
                body.setdefault("idempotency_key", f"debounce:{body['id']}")


def comparable(data: Any, options: Mapping[str, Any]) -> Any:
    """Encrypt *data* deterministically if the *options* make the cluster compare it."""
    is_compared = options.get("unique") is not None or options.get("debounce") is not None
    if is_compared and options.get("unique_key") is None:
        if has_envelope(data):
            check_comparable()
        return deterministic(data, sorts=True)
    return deterministic(data) if options.get("id") or options.get("idempotency_key") else data


class Submittable(Protocol[P, R_co]):
    """A typed task that can be submitted, such as a handler made by `@task`."""

    def submission(self, /, *args: P.args, **kwargs: P.kwargs) -> Submission[R_co]:
        """Return the submission for a call with these arguments."""


def check_data(submissions: Iterable[Submission[Any]], error: Exception) -> None:
    """If a value has caused *error*, raise an error that names its task, argument and path."""
    if not may_blame_value(error):
        return
    # If a node has refused the value, the keys of its dicts were sent as they are.
    converts_keys = not isinstance(error, RequestRefused)
    for submission in submissions:
        are_several = submission.argument == ALL_ARGUMENTS and isinstance(submission.data, dict)
        arguments: Any = (
            submission.data if are_several else {submission.argument or "data": submission.data}
        )
        for name, value in arguments.items():
            prefix = f"{submission.type}: {name} cannot be sent: "
            if detailed := explained(error, value, prefix, converts_keys=converts_keys):
                raise detailed from None


def submission_of(
    task: Submittable[..., R_co] | str, args: Sequence[Any], kwargs: Mapping[str, Any]
) -> Submission[R_co]:
    """Return the submission for a handler with arguments, or for a type with data and options.

    It may share its data with the caller, so send or copy that at once.

    Raises:
        TypeError: *task* is neither a handler nor a type, or the arguments do not match the
            handler's parameters.
    """
    if isinstance(task, str):
        if len(args) > 1:
            raise TypeError(f"{task}: a task has one value as data, not {len(args)}{_ONE_VALUE}")
        submission: Submission[Any] = Submission(task, **kwargs)
        submission.data = args[0] if args else None
        return submission
    if now := getattr(type(task), "_submission_now", None):  # A handler.
        return now(task, args, kwargs)
    if not hasattr(task, "submission"):
        raise TypeError(f"{task!r} is neither a task type nor a handler decorated with @task")
    return task.submission(*args, **kwargs)
