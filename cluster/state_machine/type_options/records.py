"""Default options of task types, set by the worker that registered last (`@task` in Python).

If a submission does not set an option, the task gets the default of its type, no matter which
client submitted it. The task also keeps the submitted values, so a repeated submission is
recognized even if the options have changed since.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from quorate.base.values.constants import DEFAULT_QUEUE
from quorate.base.values.new_task import (
    LEFT_OUT_BITS,
    POLICY,
    NewTask,
    Notify,
    Policy,
    TaskSpec,
    TypeOptions,
    replaceable_values,
)
from quorate.cluster.state_machine.queue_patterns import Patterns, matches
from quorate.cluster.state_machine.records import sizes

# The memory limit for the options of all types together. Beyond it, the oldest are removed.
BYTES_MAX = 8 << 20
QUEUE_LEFT_OUT: Final = LEFT_OUT_BITS["queue"]
NOTIFY_LEFT_OUT: Final = LEFT_OUT_BITS["notify"]
META_LEFT_OUT: Final = LEFT_OUT_BITS["meta"]

# For each option of a type: its bit, whether `Policy` stores it, and its index in that record.
_PLACES: Final = [
    (bit, True, Policy._fields.index(name))
    if name in Policy._fields
    else (bit, False, TaskSpec._fields.index(name))
    for name, bit in LEFT_OUT_BITS.items()
]
_SUBMITTED: Final = TaskSpec._fields.index("submitted")

_new = tuple.__new__  # Creates a NamedTuple three times as fast as its constructor.


class OptionsByType:
    """The default options by task type, in the order in which they were set."""

    __slots__ = ("_by_type", "_newest", "bytes_used")

    def __init__(self) -> None:
        self.bytes_used = 0  # As estimated by `records/sizes.py`.
        self._by_type: dict[str, TypeOptions] = {}
        # A cache of the last call of `_applied`: its argument and its result.
        self._newest: tuple[TaskSpec, TaskSpec] | None = None

    def __iter__(self) -> Iterator[TypeOptions]:
        return iter(self._by_type.values())

    def get(self, type_: str) -> TypeOptions | None:
        """The options of a type, if it has any."""
        return self._by_type.get(type_)

    def names_of(self, type_: str) -> tuple[str, ...]:
        """The type's own name, followed by its aliases."""
        options = self._by_type.get(type_)
        return (type_,) if options is None else (type_, *(options.aliases or ()))

    def set(self, type_: str, options: TypeOptions | None) -> bool:
        """Replace the options of a type, or remove them if *options* is None.

        Returns whether they changed.
        """
        if self._by_type.get(type_) == options:
            return False
        self._newest = None
        former = self._by_type.pop(type_, None)
        if former is not None:
            self.bytes_used -= sizes.type_options_bytes(former)
        if options is not None:
            self._by_type[type_] = options
            self.bytes_used += sizes.type_options_bytes(options)
        while self.bytes_used > BYTES_MAX:
            self.set(next(iter(self._by_type)), None)
        return True

    def apply(self, tasks: tuple[NewTask, ...]) -> tuple[NewTask, ...]:
        """Return the tasks, with omitted options filled in from the options of their types."""
        specs = [self._applied(new.spec) for new in tasks]
        # `_new(…)` is a quicker `new._replace(spec=spec)`.
        return tuple(
            [
                new if spec is new.spec else _new(NewTask, (new.id, new.payload, spec, *new[3:]))
                for new, spec in zip(tasks, specs, strict=True)
            ]
        )

    def queue_of(self, spec: TaskSpec) -> str:
        """The queue that a task of this *spec* would get if it were submitted now."""
        options = self._by_type.get(spec.type)
        if options is None or options.queue is None or not spec.left_out & QUEUE_LEFT_OUT:
            return spec.queue
        return options.queue

    def queue_of_notification(self, notify: Notify) -> str:
        """The queue that the notification would get if it were submitted now."""
        options = self._by_type.get(notify.type)
        return notify.queue or (None if options is None else options.queue) or DEFAULT_QUEUE

    def is_in_default_queue(self, spec: TaskSpec) -> bool:
        """Whether a task of this *spec* would get the same queue if it named none."""
        options = self._by_type.get(spec.type)
        type_queue = None if options is None else options.queue
        return self.queue_of(spec) == (type_queue or DEFAULT_QUEUE)

    def hidden_option(self, spec: TaskSpec, visible: Patterns) -> str | None:
        """The option of the type that a submitter who sees only *visible* queues must not inherit.

        A task in the type's default queue inherits all options. In another queue, it must not
        inherit a `notify` to a hidden queue, nor the `meta` of options that name a hidden queue.
        """
        options = self._by_type.get(spec.type)
        if options is None or not (options.notify or options.meta):
            return None
        if self.is_in_default_queue(spec):
            return None
        is_foreign = options.queue is not None and not matches(visible, options.queue)
        notify = options.notify
        if notify is not None and notify.on:
            is_hidden = not matches(visible, self.queue_of_notification(notify))
            if is_hidden and spec.left_out & NOTIFY_LEFT_OUT:
                return "notify"
            is_foreign = is_foreign or is_hidden
        return "meta" if is_foreign and options.meta and spec.left_out & META_LEFT_OUT else None

    def _applied(self, spec: TaskSpec) -> TaskSpec:
        newest = self._newest
        if newest is not None and newest[0] is spec:
            return newest[1]
        options = self._by_type.get(spec.type) if spec.left_out else None
        applied = spec if options is None else _with_options(spec, options)
        self._newest = spec, applied
        return applied


def hidden_option_error(spec: TaskSpec, option: str) -> str:
    """Why a task is refused for its `hidden_option`. The text names no queue."""
    return (
        f"the `{option}` of the type {spec.type} concerns a queue for which the token is not "
        f"valid: submit the task to the type's queue, or give it its own `{option}`"
    )


def _with_options(spec: TaskSpec, options: TypeOptions) -> TaskSpec:
    """Return *spec*, with omitted options filled in from *options*.

    If no value changes, the result is *spec* itself rather than a copy.
    """
    values: list[Any] = list(spec)
    policy: list[Any] = list(spec.policy)
    for bit, is_in_policy, position in _PLACES:
        value = options[bit.bit_length()]  # The bits are in the order of the fields after `type`.
        if value is not None and spec.left_out & bit:
            (policy if is_in_policy else values)[position] = value
    values[POLICY] = _new(Policy, policy)
    if tuple(values) == spec:
        return spec
    values[_SUBMITTED] = replaceable_values(spec)
    applied: TaskSpec = _new(TaskSpec, values)
    return applied
