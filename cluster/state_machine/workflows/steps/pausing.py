"""A step fails only if the code says so. Otherwise it is tried for an hour, and then *pauses*.

Nobody knows whether such a step has had its effect, so its handler must not undo the others. The
step stays open until a person resumes the workflow (`workflows/unpausing.py`). This is Restate's
rule for invocations.

The code says so by a final failure, such as `GiveUp`, or by a *stated* `max_attempts`: that of the
step, of the child or of the workflow. `records/pauses.py` says how a pause is stored.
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
from quorate.base.values.step_values import RESUME, SIXTH_REPLAY
from quorate.cluster.state_machine.model import BLOCKED, FAILED
from quorate.cluster.state_machine.records.steps import PAUSED, Attempts, Step, StepOutcome
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import (
    cancellation,
    last_attempts,
    leases,
    outcomes,
    suspects,
    transitions,
)
from quorate.cluster.state_machine.tasks.backoff import backoff_ms
from quorate.cluster.state_machine.type_options.records import OptionsByType
from quorate.cluster.state_machine.workflows.commands import NewAttempt
from quorate.cluster.state_machine.workflows.steps import steps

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


def options_of(state: State, task: Task, new: NewAttempt, *, may_pause: bool) -> Attempts:
    """The options of a function's attempts."""
    if new.max_attempts or not (may_pause and applies_to(state, task)):
        return Attempts(new.max_attempts, new.backoff, limits=new.limits)
    backoff = new.backoff or _backoff_of(state, task.spec.plain)
    return Attempts(_attempts_for(backoff), backoff, limits=new.limits, pauses=True)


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


def pause_function(
    state: State, task: Task, step: Step, attempts: Attempts, outcome: StepOutcome
) -> None:
    """Pause a function whose last attempt has failed. *outcome* is for a person who fails it."""
    step.failed_only_on = last_attempts.SEVERAL
    steps.change(state, task, step, attempts, outcome, PAUSED)
    state.emit_event("paused", task, attempt=attempts.failed, detail=step.name)


def stop_run(state: State, task: Task, error: str) -> None:
    """End a run that cannot go on, although its code has not given up. Fail or pause the task."""
    if not task.spec.plain.pauses:
        cancellation.abort(state, task, FAILED, error)
        return
    cancellation.let_overrun(state, task)
    pause_child(state, task, error, leases.take_back(state, task).id)


def pause_child(state: State, child: Task, error: str, worker_id: str | None) -> None:
    """Pause a child that would otherwise fail. Its lease must have ended."""
    run = transitions.run_of(state, child)
    attempt = run.attempts or None
    # As after a failed function, it keeps one attempt. A cancel may need that to compensate.
    run.attempts = min(run.attempts, child.spec.policy.max_attempts - 1)
    run.worker_id = run.retry_at_ms = None
    run.is_suspect = False
    suspects.forget_losses(run)
    outcomes.forget_unstarted(state, run)
    transitions.set_error(state, run, error)
    transitions.move(state, child, BLOCKED)
    steps.block(state, child, [[RESUME]])
    count_paused_child(state, child)
    state.emit_event(BLOCKED, child, worker_id, attempt, error)
    state.emit_event("paused", child, attempt=attempt)


def count_paused_child(state: State, child: Task) -> None:
    """Index a child that has paused, or was loaded so. Its `ttl` still holds."""
    child.spec.tables.listing.count_pause(child, 1)
    transitions.set_timer(state, child)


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
