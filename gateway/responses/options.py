"""Serializes the options of a task, as the table `task_options.OPTIONS` describes them."""

from __future__ import annotations

from functools import lru_cache

from quorate.base.values.new_task import NO_EXTRAS, Extras, Notify, TaskSpec
from quorate.gateway.access.permits import current_caller, may_name
from quorate.gateway.access.roles import MONITOR
from quorate.protocol.validation.task_options import OPTIONS, STORED, StoredOptions

_RETURNED = tuple(option for option in OPTIONS.values() if option.is_returned)
_RETURNED_EXTRAS = tuple(option for option in _RETURNED if option.record is Extras)
_DEPENDENT = tuple((option.name, option.needs) for option in _RETURNED if option.needs)


def returned_options(task: StoredOptions) -> dict[str, object]:
    """The options of a task as responses show them. An option that does not apply is None."""
    options = _returned_of_spec(task.spec).copy()
    if task.spec.notify is not None:  # It depends on the caller, so it must not come from a cache.
        options["notify"] = _visible_notify(task.spec.notify)
    if task.extras is not None:
        for option in _RETURNED_EXTRAS:
            if (value := task.extras[option.place]) != option.unset:
                options[option.name] = option.show(value)
    for name, needed in _DEPENDENT:
        if not options[needed]:
            options[name] = None
    return options


@lru_cache(maxsize=1_024)
def _returned_of_spec(spec: TaskSpec) -> dict[str, object]:
    extras = Extras(meta=spec.meta)
    return {option.name: option.show(option.stored_in(spec, extras)) for option in _RETURNED}


def omitted_retries(spec: TaskSpec) -> list[str]:
    """The options of retries that the submission has omitted. A copy must not state them."""
    omitted = spec.left_out | (OPTIONS["max_attempts"].bit if spec.pauses else 0)
    return [name for name in ("max_attempts", "backoff") if omitted & OPTIONS[name].bit]


def given_options(task: StoredOptions) -> dict[str, object]:
    """The options of a task as a submission gives them, without those that it omitted."""
    spec, extras = task.spec, task.extras or NO_EXTRAS
    options = {}
    for option in STORED:
        value = option.stored_in(spec, extras)
        # A bit in `left_out` marks an omitted option. An option without a bit is `unset` instead.
        is_omitted = spec.left_out & option.bit if option.bit else value == option.unset
        # A record from before an option existed has None, and no bit to say that it was omitted.
        if value is not None and not is_omitted:
            options[option.name] = option.show(value)
    if "notify" in options and spec.notify is not None:
        options["notify"] = _visible_notify(spec.notify)
    return options


def _visible_notify(notify: Notify) -> object:
    """The option `notify`, without a queue that the caller may not know of."""
    is_hidden = notify.queue and not (may_name(notify.queue) or _is_listed(notify.queue))
    return OPTIONS["notify"].show(notify._replace(queue=None) if is_hidden else notify)


def _is_listed(queue: str) -> bool:
    caller = current_caller()
    return caller is not None and caller.has_in(MONITOR, queue)
