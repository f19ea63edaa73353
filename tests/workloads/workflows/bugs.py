"""Planted bugs in steps, signals, dependencies, cancellation and notifications.

Each helper takes what it patches, then the bug's name, and then the rule that the bug breaks.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

from quorate.base.values.new_task import LEFT_OUT_BITS
from quorate.base.values.step_values import OPEN, StepKind, StepStatus
from quorate.chaos.lab.bug_injection import LESSONS
from quorate.chaos.simulation.bugs.patching import constant, planted, replace, wrap, wrap_command
from quorate.cluster.state_machine.model import BLOCKED, PROCESSING
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.output import appending
from quorate.cluster.state_machine.records.sources import Source, Sources
from quorate.cluster.state_machine.records.steps import StepOutcome, Steps, children_of
from quorate.cluster.state_machine.scheduling.commands import Register
from quorate.cluster.state_machine.tasks import cancellation, leases, outcomes, retries, transitions
from quorate.cluster.state_machine.tasks.commands import Accepted, Retry, Wake
from quorate.cluster.state_machine.workflows import (
    adding,
    children,
    endings,
    kept_children,
    notifications,
    runs,
    signals,
)
from quorate.cluster.state_machine.workflows.commands import AddSteps, Restart, Signal, Suspend
from quorate.cluster.state_machine.workflows.steps import (
    dependencies,
    family,
    forwarding,
    holds,
    step_counts,
    step_losses,
    step_output,
    step_space,
    steps,
    urgency,
    waking,
)
from tests.workloads.skipped_sections import skip_sections

PROFILE = "workflows"
GROUP = "workflows"  # Another workload that uses `bug_in` or `skip_bug` passes its own group.

_Wrapper = Callable[..., Any]  # Gets the original function, and then that function's arguments.


def bug_in(
    owner: Any, function: str, name: str, removes: str, profile: str = PROFILE, group: str = GROUP
) -> Callable[[_Wrapper], _Wrapper]:
    """Return a decorator that plants a wrapper around a *function* of a module or a class."""

    def enter(wrapper: _Wrapper) -> _Wrapper:
        register = planted(name, removes, profile=profile, group=group)
        register(lambda stack: wrap(stack, owner, function, wrapper))
        return wrapper

    return enter


def handler_bug(
    kind: type[Any], name: str, removes: str, profile: str = PROFILE
) -> Callable[[_Wrapper], _Wrapper]:
    """Like `bug_in`, for the handler of a *kind* of command."""

    def enter(wrapper: _Wrapper) -> _Wrapper:
        planted(name, removes, profile=profile)(lambda stack: wrap_command(stack, kind, wrapper))
        return wrapper

    return enter


def skip_bug(
    owner: Any, function: str, name: str, removes: str, profile: str = PROFILE, group: str = GROUP
) -> None:
    """Plant a bug that skips a *function*: it does nothing, and returns None."""
    bug_in(owner, function, name, removes, profile, group)(lambda *_args, **_kwargs: None)


def field_bug(
    kind: type[Any], name: str, removes: str, profile: str = PROFILE, **fields: Any
) -> None:
    """Plant a bug in which each command of a *kind* seems to have these *fields*."""

    @handler_bug(kind, name, removes, profile)
    def handle(original: Any, state: Any, command: Any) -> Any:
        return original(state, dataclasses.replace(command, **fields))


# Saved steps.

skip_bug(step_counts, "renew_keys", "step-keys-reused", "a discarded step gets a new step key")
skip_bug(outcomes, "reset_attempts", "attempts-not-reset", "attempts count anew after a step")
skip_bug(leases, "restart_timeout", "timeouts-not-reset", "a timeout counts anew after a step")
field_bug(Register, "any-worker-replays", "only suitable workers get steps", runs_steps=True)
_LESSON = LESSONS["leases-without-steps"]  # An experiment has this bug too.
planted(_LESSON.name, _LESSON.removes, profile=PROFILE, group=GROUP)(_LESSON.patch)


@planted("steps-lost-in-snapshots", "a snapshot has the steps", profile=PROFILE)
def _steps_lost_in_snapshots(stack: ExitStack) -> None:
    skip_sections(stack, "steps")


@handler_bug(AddSteps, "steps-unfenced", "a superseded lease cannot add steps")
@handler_bug(Suspend, "suspensions-unfenced", "a superseded lease cannot suspend the task")
def _unfenced(original: Any, state: Any, command: Any) -> Any:
    task = state.task(command.task_id)
    if task is not None and task.status is PROCESSING:
        command = dataclasses.replace(command, lease_token=task.run.lease_token)
    return original(state, command)


@bug_in(endings, "_tell_parent", "late-children-count", "an ended step never changes")
def _late_children_count(original: Any, state: Any, child: Any) -> None:
    parent = family.parent_of(state, child)
    step = parent and steps.of(state, parent).by_name.get(child.extras.step)
    if parent and step and step.status is not OPEN:
        record = steps.of(state, parent)
        steps._count(state, parent, record, step, -1)
        outcome = StepOutcome(child.run.result)
        steps._close(state, parent, record, step, StepStatus.COMPLETED, outcome)
    original(state, child)


# Children and signals.

skip_bug(children, "_deadlock", "children-wait-for-keys", "a child with its parent's key fails")
skip_bug(signals, "_refusal", "late-signals-stored", "an ended task takes no signals")
field_bug(Signal, "signals-stored-twice", "a repeated signal is stored once", signal_id=None)
field_bug(Restart, "signals-read-again", "a restart discards the signals it has read", read=())


@bug_in(signals, "signal_key", "signal-ids-shared", "the id of a signal counts within its name")
def _signal_ids_shared(original: Any, _name: str, signal_id: str) -> Any:
    return original("", signal_id)


@handler_bug(AddSteps, "children-doubled", "a repeated step creates no second child")
def _children_doubled(original: Any, state: Any, command: AddSteps) -> Any:
    reply = original(state, command)
    if isinstance(reply, Accepted) and reply.is_duplicate and command.tasks:
        task = state.task(command.task_id)
        record = steps.of(state, task).by_name
        earlier = [record[new.name] for new in command.steps if new.task is not None]
        cancellation.cancel_children(state, task, children_of(earlier), force=False)
        steps.discard(state, task, earlier)
        original(state, command)
    return reply


@bug_in(children, "_child_spec", "tenants-not-inherited", "a child has its parent's tenant")
def _tenants_not_inherited(original: Any, parent: Any, spec: Any) -> Any:
    return original(parent, spec)._replace(tenant=spec.tenant)


@bug_in(Steps, "next_signal", "signals-swapped", "signals of one name are stored in order")
def _signals_swapped(original: Any, record: Steps, name: str) -> str:
    prefix, _, number = original(record, name).rpartition("#")
    swapped = int(number) + 1 if int(number) % 2 else int(number) - 1  # 1 with 2, 3 with 4, ...
    return f"{prefix}#{swapped}"


@bug_in(runs, "_start_over", "unread-signals-lost", "a restart keeps the unread signals")
def _unread_signals_lost(original: Any, state: Any, task: Any, record: Steps, _read: Any) -> None:
    original(state, task, record, record.signal_counts or {})


# Waiting and waking.

skip_bug(endings, "_next_sleep", "sleeps-never-end", "a sleep ends on time")


@bug_in(endings, "_end_ms", "sleeps-cut-short", "a sleep never ends early")
def _sleeps_cut_short(original: Any, *args: Any) -> Any:
    return original(*args) - 5


@bug_in(endings, "_tell_parent", "expired-children-missed", "any end of a child ends its step")
def _expired_children_missed(original: Any, state: Any, child: Any) -> None:
    if child.status != "expired":
        original(state, child)


@handler_bug(Suspend, "suspensions-use-attempts", "a suspension uses no attempt")
def _suspensions_use_attempts(original: Any, state: Any, command: Suspend) -> Any:
    reply = original(state, command)
    if isinstance(reply, Accepted) and not reply.is_duplicate:
        state.task(command.task_id).run.attempts += 1
    return reply


@bug_in(steps, "block", "dependants-start-early", "a dependant waits for its dependencies")
def _dependants_start_early(original: Any, state: Any, task: Any, until: Any) -> None:
    original(state, task, until if task.spec.has_steps else ())


@bug_in(steps, "block", "every-step-wakes", "a task waits for all steps of a list")
def _every_step_wakes(original: Any, state: Any, task: Any, until: Any) -> None:
    singles = [(name,) for names in until for name in names]
    original(state, task, singles if task.spec.has_steps else until)


@bug_in(steps, "block", "races-wait-for-one", "any one list of steps ends a wait")
def _races_wait_for_one(original: Any, state: Any, task: Any, until: Any) -> None:
    original(state, task, until[:1])


@bug_in(dependencies, "_step_status", "expiry-is-success", "a step ends as its task did")
def _expiry_is_success(original: Any, status: str) -> Any:
    return original("completed" if status == "expired" else status)


skip_bug(dependencies, "_earlier_ending", "earlier-ends-missed", "a dependency may have ended")


@bug_in(dependencies, "copy_ending", "dependants-run-anyway", "a failed dependency cancels")
def _dependants_run_anyway(original: Any, state: Any, task: Any, *rest: Any) -> None:
    extras = task.extras
    task.extras = extras and extras._replace(runs_anyway=True)
    original(state, task, *rest)
    task.extras = extras


# Cancelling and retrying.

skip_bug(cancellation, "cancel_children", "orphans-run-on", "children end with their parent")
skip_bug(
    adding,
    "_has_missed_cancellation",
    "late-children-start",
    "a run that has missed its cancellation starts no children",
)
field_bug(Retry, "retry-from-ignored", "`from` discards later steps", from_step=None)
field_bug(AddSteps, "compensations-skipped", "no retry skips a compensation", continues=True)


@bug_in(cancellation, "cancel_children", "force-is-shallow", "force also ends the descendants")
def _force_is_shallow(original: Any, *args: Any, **_kwargs: Any) -> None:
    original(*args, force=False)


@bug_in(family, "discarded_children", "former-children-spared", "force reaches discarded children")
def _former_children_spared(*_args: Any) -> list[str]:
    return []


@bug_in(leases, "ends_cancelled", "compensations-cut", "a compensation survives its worker")
def _compensations_cut(_original: Any, _task: Any, run: Any) -> Any:
    return run.cancel_requested


@bug_in(steps, "end", "sleeps-not-cancelled", "cancelling a task cancels its sleeps")
def _sleeps_not_cancelled(original: Any, state: Any, task: Any, step: Any, *how: Any) -> None:
    if (task.status, step.kind, how[0]) != (BLOCKED, StepKind.SLEEP, StepStatus.CANCELLED):
        original(state, task, step, *how)


@bug_in(step_losses, "is_lost", "retries-start-over", "a retry keeps the completed steps")
def _retries_start_over(original: Any, step: Any, *rest: Any) -> Any:
    return step.kind is StepKind.FUNCTION or original(step, *rest)


@handler_bug(Retry, "children-retried", "a retried child has a parent that waits for it")
def _children_retried(original: Any, state: Any, command: Retry) -> Any:
    task = state.task(command.task_id)
    if task is None or not task.spec.is_child or task.status not in retries.RETRYABLE:
        return original(state, command)
    retries.begin_anew(state, task)
    return Accepted(task.id, task.status)


# Other options.

skip_bug(holds, "add_children", "descendants-free-keys", "a key is held until all descendants end")
skip_bug(kept_children, "keep", "failed-children-expire", "a workflow keeps its failed children")
field_bug(Retry, "signals-always-reused", "a retry can discard signals", discards_signals=False)


@planted("full-disks-end-parents", "a full disk skips no compensation", profile="full-workflows")
def _full_disks_end_parents(stack: ExitStack) -> None:
    replace(stack, step_space, "survives_full_cluster", constant(False))


@bug_in(
    urgency,
    "is_urgent",
    "parents-always-first",
    "the end of a child overtakes nobody",
    "crowded-trees",
)
def _parents_always_first(*_args: Any) -> bool:
    return True


@planted("results-count-in-full", "stored results count with a part", profile="small-quotas")
def _results_count_in_full(stack: ExitStack) -> None:
    replace(stack, step_space, "used", lambda _: lambda _state, saved: saved.size if saved else 0)


@bug_in(steps, "wake", "sleepers-expire", "`ttl` does not apply to a task with steps")
def _sleepers_expire(original: Any, state: Any, task: Any) -> None:
    original(state, task)
    ttl_ms = task.spec.policy.ttl_ms
    if task.spec.has_steps and ttl_ms and task.created.wall_ms + ttl_ms < state.now.wall_ms:
        transitions.expire(state, task)


@bug_in(steps, "block", "sleepers-free-keys", "a blocked task holds its key")
def _sleepers_free_keys(original: Any, state: Any, task: Any, until: Any) -> None:
    if task.has_key:
        transitions.release_key(state, task)
    original(state, task, until)


@bug_in(notifications, "submit", "expiries-unreported", "every kind of end notifies")
def _expiries_unreported(original: Any, state: Any, task: Any, notify: Any) -> None:
    if task.status != "expired":
        original(state, task, notify)


@planted("deliveries-notify", "a delivery task notifies nobody", profile=PROFILE)
def _deliveries_notify(stack: ExitStack) -> None:
    replace(stack, notifications, "_LEFT_OUT", lambda bits: bits | LEFT_OUT_BITS["notify"])


# Waking.

skip_bug(waking, "is_unexpected", "other-signals-ignored", "an unexpected signal wakes a workflow")


@bug_in(waking, "is_unexpected", "each-signal-wakes", "one name of a signal wakes only once")
def _each_signal_wakes(_original: Any, _state: Any, task: Any, record: Steps, name: str) -> bool:
    lists = {} if record.wait is None else record.wait.lists
    return waking.is_wakeable(task) and record.next_signal(name) not in lists


@bug_in(waking, "is_wakeable", "dependants-woken", "nothing wakes a task before its dependencies")
def _dependants_woken(_original: Any, task: Any) -> bool:
    return task.status is BLOCKED


@handler_bug(Wake, "requests-wake-nothing", "a request wakes a blocked workflow")
def _requests_wake_nothing(original: Any, state: Any, command: Wake) -> Any:
    with ExitStack() as stack:
        replace(stack, waking, "request", constant(None))
        return original(state, command)


@handler_bug(ActOnTasks, "operations-wake-all", "an operation wakes only what its filter selects")
def _operations_wake_all(original: Any, state: Any, command: ActOnTasks) -> Any:
    if command.action is OperationKind.WAKE:
        command = dataclasses.replace(command, filter=command.filter._replace(queue=None))
    return original(state, command)


# Output across replays.

skip_bug(step_output, "pass_on", "replays-lose-output", "a task with steps keeps its output")
skip_bug(step_output, "_remove", "steps-emit-twice", "a step that runs again replaces its values")
skip_bug(step_output, "restarted", "restarts-lose-output", "a restart keeps all values")
skip_bug(appending, "_forward", "output-not-forwarded", "a parent gets its child's output")
skip_bug(step_output, "_replace_copies", "children-emit-twice", "a child's new run replaces copies")


@bug_in(forwarding, "receivers", "forwarded-only-once", "a parent forwards its children's output")
def _forwarded_only_once(original: Any, *args: Any) -> Any:
    return original(*args)[:1]


@planted("replays-emit-twice", "a replay skips the handler's own values", profile=PROFILE)
def _replays_emit_twice(stack: ExitStack) -> None:
    replace(stack, step_output, "emitted", constant(0))


@bug_in(step_output, "_is_outdated", "saved-steps-lose-output", "a saved step keeps its values")
def _saved_steps_lose_output(original: Any, source: Source, *args: Any) -> Any:
    return source.step is not None or original(source, *args)


@bug_in(Sources, "unchanged_since", "rewinds-too-short", "a reader discards all replaced values")
def _rewinds_too_short(original: Any, sources: Sources, epoch: int) -> Any:
    return original(sources, epoch) + 1


@planted("sources-lost-in-snapshots", "snapshots have the step of each value", profile=PROFILE)
def _sources_lost_in_snapshots(stack: ExitStack) -> None:
    replace(stack, Sources, "of_plain", constant(None))
