"""Decides which steps pause (`pausing.py`), and gives them the attempts that fill an hour.

Attempts are *stated* if the user's code gives `max_attempts` to the step, the child or the
workflow. A default of the nodes or of Django's backend states nothing.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from quorate.base.values.new_task import (
    DEFAULT_ATTEMPTS_META,
    LEFT_OUT_BITS,
    NO_EXTRAS,
    Backoff,
    Extras,
    NewTask,
    TaskSpec,
    replaceable_values,
)
from quorate.base.values.step_values import SIXTH_REPLAY
from quorate.cluster.state_machine.records.steps import Attempts
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import (
    transitions,
)
from quorate.cluster.state_machine.tasks.backoff import backoff_ms
from quorate.cluster.state_machine.type_options.records import OptionsByType

RETRIED_MS: Final = 3_600_000  # Far less than the day for which providers remember a key.
DELAY_MS_MAX: Final = 300_000  # Unless the backoff is stated. A fix then takes effect soon.
ATTEMPTS_MIN: Final = 4
ATTEMPTS_MAX: Final = 100


def is_stated(state: State, spec: TaskSpec, extras: Extras | None) -> bool:
    """Whether the submission or the type has a `max_attempts` that is no default."""
    is_given = not (spec.pauses or spec.left_out & LEFT_OUT_BITS["max_attempts"])
    if is_given and not _is_default(spec.policy.max_attempts, (extras or NO_EXTRAS).meta):
        return True
    options = state.of(OptionsByType).get(spec.type)
    if options is None or options.max_attempts is None:
        return False
    return not _is_default(options.max_attempts, options.meta or ())


def applies_to(state: State, workflow: Task) -> bool:
    """Whether the steps of *workflow* pause, unless they state their own attempts."""
    spec = workflow.spec.plain
    return spec.replay >= SIXTH_REPLAY and not is_stated(state, spec, workflow.extras)


def options_of(state: State, task: Task, given: Attempts, *, may_pause: bool) -> Attempts:
    """The options of a function's attempts, if its worker has *given* these."""
    if given.max_attempts or not (may_pause and applies_to(state, task)):
        return given
    backoff = given.backoff or _backoff_of(state, task.spec.plain)
    return Attempts(_attempts_for(backoff), backoff, limits=given.limits, pauses=True)


def for_children(
    state: State, children: tuple[NewTask, ...], may_pause: list[bool]
) -> tuple[NewTask, ...]:
    """The new *children*, which have their types' options, with the attempts for a pause."""
    given = spec = None  # Adjacent children with the same spec share the derived one too.
    changed = []
    for new, may in zip(children, may_pause, strict=True):
        pauses = may and not is_stated(state, new.spec, new.extras)
        if pauses and new.spec is not given:
            given, spec = new.spec, _for_child(state, new.spec)
        changed.append(new._replace(spec=spec) if pauses and spec else new)
    return tuple(changed)


def obey_type(state: State, child: Task) -> None:
    """Give *child* the attempts of its type, if a worker has stated them since its creation."""
    spec, options = child.spec.plain, state.of(OptionsByType).get(child.spec.type)
    if options is not None and options.max_attempts and is_stated(state, spec, child.extras):
        policy = spec.policy._replace(max_attempts=options.max_attempts)
        transitions.change_spec(state, child, spec._replace(policy=policy, pauses=False))


def _is_default(max_attempts: int, meta: tuple[tuple[str, str], ...]) -> bool:
    return (DEFAULT_ATTEMPTS_META, str(max_attempts)) in meta


def _for_child(state: State, spec: TaskSpec) -> TaskSpec:
    backoff = _backoff_of(state, spec)
    policy = spec.policy._replace(max_attempts=_attempts_for(backoff), backoff=backoff)
    submitted = spec.submitted or replaceable_values(spec)  # A resume compares the code with it.
    return spec._replace(policy=policy, submitted=submitted, pauses=True)


def _backoff_of(state: State, spec: TaskSpec) -> Backoff:
    backoff, options = spec.policy.backoff, state.of(OptionsByType).get(spec.type)
    if not spec.left_out & LEFT_OUT_BITS["backoff"] or (options and options.backoff):
        return backoff
    return backoff._replace(max_ms=min(backoff.max_ms, max(DELAY_MS_MAX, backoff.initial_ms)))


@lru_cache(maxsize=256)
def _attempts_for(backoff: Backoff) -> int:
    """How many attempts it takes until the delays between them add up to `RETRIED_MS`."""
    exact = backoff._replace(jitter_thousandths=0)
    attempts, waited_ms = 1, 0
    while attempts < ATTEMPTS_MIN or (waited_ms < RETRIED_MS and attempts < ATTEMPTS_MAX):
        waited_ms += backoff_ms(exact, task_id="", attempt=attempts)
        attempts += 1
    return attempts
