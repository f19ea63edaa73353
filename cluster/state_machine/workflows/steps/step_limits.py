"""Rate limits on functions. An attempt takes its units when it begins, as a lease does.

A function that may not begin waits like one in its backoff, and so holds no worker. It gets a
*turn* at the end of its limiter's line, so that the waiting functions do not all return at once.
A turn promises nothing: only the limiter decides, when the worker asks again. A function whose
limit does not exist waits in no line.

Functions return a little before their turns, and take their units in advance. The worker waits for
the rest of the time. So neither a replay nor a pending task makes them miss a start. If the worker
learns of its start too late, as in a failover, it must ask again: such starts would come together.
"""

from __future__ import annotations

from typing import Final

from quorate.cluster.state_machine.flow_control import usage
from quorate.cluster.state_machine.model import due_key
from quorate.cluster.state_machine.records.limit_registry import Limiters, Limits
from quorate.cluster.state_machine.records.limiters import Limiter
from quorate.cluster.state_machine.records.steps import Attempts, Step
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.records import Workflows

ADVANCE_MS: Final = 1_000  # How long before its start a function may take its units.
REVIEW_MS: Final = 10_000  # A waiting function notices a changed limit after this time at most.
LATE_MS: Final = 500  # How long after its time a start is still granted.
_UNKNOWN: Final = (
    "a step has run without the limit {}, which does not exist: declare the limit as a variable of "
    "a module, and run `quorate apply`"
)


def objection(state: State, name: str, limits: Limits) -> str | None:
    """Why the function *name* cannot have these limits."""
    for limit_name, _ in limits:
        limit = state.flow.by_key.get(limit_name)
        if limit is not None and limit.settings.concurrency is not None:
            return (
                f"step {name!r} names the limit {limit_name}, which has a concurrency of "
                f"{limit.settings.concurrency:,}, but a function can only have rates: name a limit "
                "without a concurrency, or make the step a child task"
            )
    return None


def warnings(state: State, limits: Limits) -> tuple[str, ...]:
    """Under rules that ignore them, a warning for each of the *limits* that does not exist."""
    flow = state.flow
    unknown = [name for name, _ in limits if name not in flow.by_key and flow.missing is None]
    return tuple([_UNKNOWN.format(name) for name in unknown])


def ask(state: State, task: Task, attempts: Attempts, *, has_waited: bool) -> Attempts:
    """Take the units for an attempt that begins, or get it a turn.

    The result's `turn_ms` is the wall time of the start or turn. If it must wait, `token` is 0.
    """
    now_ms = state.now.cluster_ms
    if state.flow.missing_of(attempts.limits):
        return attempts._replace(token=0, turn_ms=state.now.wall_ms + REVIEW_MS)
    limiters = _limiters(state, task, attempts)
    closed = [pair for pair in limiters if _opens_ms(state, pair[0]) > now_ms]
    starts_ms = now_ms
    if closed:
        # The limiter that opens last decides when the function can start.
        last, units = max(closed, key=lambda pair: _opens_ms(state, pair[0]))
        starts_ms = _opens_ms(state, last)
        is_next = has_waited or last.line_ms() <= starts_ms  # A newcomer must not pass the line.
        is_admitted = is_next and starts_ms <= now_ms + _advance_ms(limiters, last)
        if not is_admitted:
            # If the function before it has merely begun late, it keeps its place. That is assumed
            # if the limiter opens within half the time that this start would use up.
            keeps_place = has_waited and 2 * (starts_ms - now_ms) <= last.duration_ms(units)
            if not keeps_place:
                starts_ms = last.line_up(units, starts_ms)
                usage.reopen(state, last)
            return attempts._replace(token=0, turn_ms=_wall_ms(state, starts_ms))
    for limiter, units in limiters:
        limiter.charge(units, starts_ms)
        usage.reopen(state, limiter)
    return attempts._replace(turn_ms=_wall_ms(state, starts_ms))


def has_lapsed(state: State, attempts: Attempts) -> bool:
    """Whether it is too late to start an attempt that its limits have admitted."""
    return bool(attempts.limits) and state.now.wall_ms > attempts.turn_ms + LATE_MS


def leave_line(state: State, task: Task, attempts: Attempts) -> None:
    """Give up the turn of a function that no longer waits, if it has one."""
    if not attempts.waits_for_limit or attempts.turn_ms <= state.now.wall_ms:
        return
    for limiter, units in _limiters(state, task, attempts):
        if _has_turn(state, limiter, attempts):
            limiter.leave_line(units, state.now.cluster_ms)
            usage.reopen(state, limiter)


def next_order(state: State, task: Task, attempts: Attempts, *, has_waited: bool) -> int:
    """The `Step.order` of a function that waits for its turn."""
    wait_ms = _left_ms(state, task, attempts)
    if has_waited and not wait_ms:  # It was too early. Without a delay, it would ask in a loop.
        wait_ms = attempts.turn_ms - state.now.wall_ms
    return due_key(state.now.wall_ms + min(wait_ms, REVIEW_MS), state.of(Workflows).next_order())


def postpone(state: State, task: Task, step: Step, attempts: Attempts) -> bool:
    """Set a new timer for a function whose timer is due, if it must go on waiting.

    Returns False, and changes nothing, if its turn is near or its limiters have no line any more.
    """
    has_line = bool(state.flow.missing_of(attempts.limits)) or any(
        limiter.paused_until_ms is not None or _has_turn(state, limiter, attempts)
        for limiter, _ in _limiters(state, task, attempts)
    )
    if not (has_line and _left_ms(state, task, attempts)):
        return False
    state.of(Workflows).unwatch(step)
    step.order = next_order(state, task, attempts, has_waited=True)
    state.of(Workflows).watch(task, step)
    return True


def longest_line(state: State, task: Task, attempts: Attempts) -> Limiter:
    """The limiter that holds a waiting function back most. All its limits must exist."""
    return _longest_line(state, _limiters(state, task, attempts))


def _longest_line(state: State, limiters: Limiters) -> Limiter:
    # Lines that have ended must count as equal, because snapshots leave them out.
    longest, _ = max(limiters, key=lambda pair: max(pair[0].line_ms(), state.now.cluster_ms))
    return longest


def _has_turn(state: State, limiter: Limiter, attempts: Attempts) -> bool:
    return _wall_ms(state, limiter.line_ms()) >= attempts.turn_ms


def _left_ms(state: State, task: Task, attempts: Attempts) -> int:
    """The time until a waiting function must ask again."""
    if state.flow.missing_of(attempts.limits):
        return REVIEW_MS
    limiters = _limiters(state, task, attempts)
    longest = _longest_line(state, limiters)
    return max(0, attempts.turn_ms - _advance_ms(limiters, longest) // 2 - state.now.wall_ms)


def _wall_ms(state: State, cluster_ms: int) -> int:
    return cluster_ms - state.now.cluster_ms + state.now.wall_ms


def _limiters(state: State, task: Task, attempts: Attempts) -> Limiters:
    limits = [(state.flow.by_key.get(name), units) for name, units in attempts.limits]
    return tuple([(limit.limiter(task.spec.tenant), units) for limit, units in limits if limit])


def _opens_ms(state: State, limiter: Limiter) -> int:
    """The cluster time from which the limiter admits a start."""
    if limiter.paused_until_ms is None:
        return limiter.opens_ms()
    paused_ms = max(1, limiter.paused_until_ms - state.now.wall_ms)
    return max(limiter.opens_ms(), state.now.cluster_ms + paused_ms)


def _advance_ms(limiters: Limiters, awaited: Limiter) -> int:
    """How early a function may take its units, if it waits for the limiter *awaited*.

    Taking them closes all its limiters until it starts. So *awaited* must be the quickest one, or
    one slow tenant would keep a shared limit from being used.
    """
    if any(limiter.paused_until_ms is not None for limiter, _ in limiters):
        return 0
    rates = [
        (limiter.duration_ms(units), limiter)
        for limiter, units in limiters
        if limiter.rate is not None
    ]
    quickest_ms = min([duration_ms for duration_ms, _ in rates], default=0)
    return ADVANCE_MS if (quickest_ms, awaited) in rates else 0
