"""Decides from a ledger whether a workflow has kept the promises of the manual.

It imports nothing from Quorate, and accepts any timing. A run that was cut off may go on for a
moment beside the next one, so its calls may repeat, but only with the same key and arguments.
"""

from __future__ import annotations

from itertools import combinations, pairwise, takewhile

from tests.worker.steps.generated import mending_rules, tree_rules
from tests.worker.steps.generated.ledger import grouped

_WITH_EFFECT = ("do", "child", "undo", "clean", "fallback", "alert")
_COMPENSATIONS = ("undo", "clean", "fallback")  # These finish even if nobody waits for them.
_CUT_BY_RESTART = "context.restart has ended a compensation"


def violations(ledger, style):
    """Return what went wrong, each as a kind and a description."""
    if style.startswith("shuffle"):
        return list(_of_shuffle(ledger, may_stop=style == "shuffle"))
    found = [("stopped", each) for each in ledger.mix_ups]
    found += [*_shared_keys(ledger), *_late_calls(ledger.calls)]
    handlers = sorted((each for each in ledger.runs if not each.is_child), key=_number)
    for life, runs in grouped(handlers, lambda run: run.life).items():
        calls = [each for each in ledger.calls if each.run.life == life]
        for check in (_results, _decisions, _repeats, _revivals, _keys, _attempts, _passing):
            found += check(runs, calls)
        found += _failures(ledger, runs)
    for retries, ending in () if ledger.mix_ups else enumerate(ledger.endings):
        found += _after_ending(ledger, [e for e in handlers if e.retries <= retries], ending)
    return [*found, *tree_rules.violations(ledger), *_unended(ledger)]


def violations_of_mending(ledger):
    """Like `violations`, if children were cancelled, erased or retried by themselves."""
    found = [("stopped", each) for each in ledger.mix_ups]
    endings = {each.ending for each in ledger.runs} - {None, "returned", "failed", "cancelled"}
    found += [("stopped", each) for each in endings]
    found += [("bad advice", each) for each in ledger.bad_advice]
    found += [*_shared_keys(ledger), *_late_calls(ledger.calls), *_unended(ledger)]
    return [*found, *_results(ledger.runs, ledger.calls), *mending_rules.violations(ledger)]


def has_unfinished_compensation(ledger):
    """Whether a compensation was left half done, even if that is allowed."""
    starts = grouped(ledger.calls, lambda call: call.run.fresh_starts)
    return any(any(_unfinished(calls)) for calls in starts.values())


def _number(run):
    return run.number


def _is_reliable(call):
    """Whether the worker could save how the call has ended."""
    return not (call.run.is_cut_off or call.run.has_own_error)


def _of_shuffle(ledger, *, may_stop):
    """A handler that shuffles its steps must be right in the end, or else stop."""
    yield from _repeats(ledger.runs, ledger.calls)
    ending = ledger.endings[-1]
    if not may_stop:
        yield from _shared_keys(ledger)
        yield from _keys(ledger.runs, ledger.calls)
    if ending.status == "completed":
        last = max((each for each in ledger.runs if not each.is_child), key=_number)
        yield from _results([last], ledger.calls)
    elif not (may_stop and (ledger.mix_ups or "steps_changed" in ending.error)):
        yield "stopped", f"{ending} {ledger.mix_ups}"


def _results(runs, calls):
    """Each result comes from the call or the signal that the handler has asked for."""
    real = {(each.work.label, each.result) for each in calls if each.result}
    for run in (each for each in runs if not each.is_refused):  # A refused run has no effects.
        results = {label: each.value for label, each in run.seen.items() if each.kind == "result"}
        for label, value in results.items():
            if label.startswith(_WITH_EFFECT) and (label, value) not in real:
                yield "wrong result", f"run {run.number} got {value!r} for {label}"
            if label.startswith("signal") and value != f"{label}/0":
                yield "wrong result", f"run {run.number} got {value!r} for {label}"
        messages = [value for label, value in results.items() if label.startswith("message")]
        if len(messages) != len(set(messages)):
            yield "wrong result", f"run {run.number} read a signal twice: {messages}"


def _binding(run, retries):
    """What *run* has seen that a run after this many *retries* must see too."""
    seen = ((label, each) for label, each in run.seen.items() if each.is_repeatable)
    if run.retries == retries and not run.has_own_error:
        return dict(seen)
    # A retry may discard failures and a cancel. After an error, timeouts may begin again.
    return dict(takewhile(lambda pair: pair[1].kind == "result", seen))


def _decisions(runs, _calls):
    """Two runs see the same outcomes in the same order, as far as both come."""
    for earlier, later in combinations([each for each in runs if not each.is_refused], 2):
        if any(later.paths.get(patch, side) != side for patch, side in earlier.paths.items()):
            continue  # Until a path has had an effect, the other one may still be taken.
        before, after = _between(runs, earlier, later), _binding(later, later.retries)
        both = f"runs {earlier.number} and {later.number}"
        differing = [each for each in before if after.get(each, before[each]) != before[each]]
        one = [each for each in earlier.order if each in before]
        other = [each for each in later.order if each in after]
        is_whole = later.ending == "returned" and not (later.has_own_error or later.is_cut_off)
        if differing:
            yield "diverged", f"{both} disagree about {differing}"
            return
        if one[: len(other)] != other[: len(one)] or (is_whole and len(other) < len(one)):
            yield "diverged", f"{both} saw {one} and {other}"
            return


def _between(runs, earlier, later):
    """What *earlier* has seen that *later* must see too."""
    has_error = any(
        each.has_own_error for each in runs if earlier.number <= each.number < later.number
    )
    # A cancel wakes a task that has failed, and takes the place of that failure.
    is_overtaken = later.follows_cancel and any(
        each.ending == "failed" for each in runs if earlier.number <= each.number < later.number
    )
    return _binding(earlier, None if has_error or is_overtaken else later.retries)


def _repeats(_runs, calls):
    """Only an error, a cut-off or a retry lets a function run again."""
    groups = grouped(filter(_is_reliable, calls), lambda call: (call.work.label, call.run.retries))
    for (label, _), group in groups.items():
        for earlier, later in pairwise(group):
            if earlier.ending != "error":
                yield "repeated", f"{label} ran in {earlier.run.number} and {later.run.number}"


def _revivals(runs, calls):
    """No later run calls a function whose wait has ended."""
    for call in calls:
        label = call.work.label
        for run in runs:
            if run.number >= call.run.number or label not in run.seen:
                continue
            if run.seen[label].kind == "result":
                source = (each for each in calls if each.result == run.seen[label].value)
                if any(each.run.number < call.run.number for each in source):
                    yield "repeated", f"{label} ran after run {run.number} had its result"
            elif call.run.is_child or run.is_cut_off or label.startswith(_COMPENSATIONS):
                continue
            elif label in _between(runs, run, call.run):
                yield "revived", f"{label} ran after run {run.number} had left it"


def _late_calls(calls):
    """Once the handler has ended, its branches come to no further effect but compensations."""
    for call in calls:
        if call.work.label in call.run.late and call.work.label.startswith("do"):
            yield "late", f"{call.work.label} began after the end of run {call.run.number}"


def _shared_keys(ledger):
    """Another system would drop the second of two effects with one key.

    A step that has failed keeps its key even in a fresh start, unless it was undone since.
    """
    seen = {e.value for run in ledger.runs for e in run.seen.values() if isinstance(e.value, str)}
    for key, group in grouped(ledger.calls, lambda call: call.key).items():
        effects = {(each.work.label, _spent_before(ledger, each, seen)) for each in group}
        if len(effects) > 1:
            yield "shared key", f"{sorted(effects)} have the key {key}"


def _spent_before(ledger, call, seen):
    """In how many earlier fresh starts the step of *call* has completed, or was undone."""
    same = [each for each in ledger.calls if each.key == call.key and each.has_effect]
    undoing = [e for e in ledger.calls if e.work.undoes in call.work.inside and e.result in seen]
    undone = {each.run.fresh_starts for each in undoing if each.work.label.startswith("undo")}
    spent = {e.run.fresh_starts for e in same if e.result in seen or e.run.fresh_starts in undone}
    return len([each for each in spent if each < call.run.fresh_starts])


def _keys(_runs, calls):
    """Another system would carry out one effect twice if it had two keys."""
    for label, group in grouped(calls, lambda call: call.work.label).items():
        for earlier, later in combinations(group, 2):
            if earlier.key != later.key:
                yield "changed key", f"{label} in {earlier.run.number} and {later.run.number}"


def _crashes(runs, calls):
    """A crash may use an attempt of each function that was about to start."""
    return len({each for each in (*runs, *(call.run for call in calls)) if each.has_crashed})


def _attempts(runs, calls):
    """Each function counts its own attempts, and has no more than its limit."""
    for (label, _), group in grouped(calls, lambda c: (c.work.label, c.run.retries)).items():
        for place, call in enumerate(group):
            errors = [each for each in group[:place] if each.ending == "error"]
            least = 1 + sum(map(_is_reliable, errors))
            most = min(1 + len(errors) + _crashes(runs, calls), call.work.attempts)
            if not call.run.is_cut_off and not least <= call.attempt <= most:
                yield "attempts", f"{label} had attempt {call.attempt} after {len(errors)} errors"


def _failures(ledger, runs):
    """A step fails only if it has given up, or has used all its attempts."""
    by_label = grouped(ledger.calls, lambda call: call.work.label)
    crashes = _crashes(ledger.runs, ())
    for run in runs:
        # On the wrong path, a run may miss the failure for which a child was cancelled.
        is_void = run.is_refused and not any(each.run is run for each in ledger.calls)
        may_see_cancel = ledger.is_cancelled or run.retries or is_void
        for label, outcome in run.seen.items():
            if outcome.kind == "cancelled" and not may_see_cancel:
                yield "stopped", f"{label} was cancelled in run {run.number}"
            if outcome.kind != "failed":
                continue
            member = str(outcome.value).partition("<")[2].partition(">")[0]
            if label.startswith("piece") or (label.startswith("all") and not member):
                continue  # The child's own steps are judged.
            own = by_label[member if label.startswith("all") else label]
            endings = [each.ending for each in own]
            failures = endings.count("error") + crashes
            if crashes and not own:
                continue  # The error of a crash does not name the function.
            if not own or not ("refusal" in endings or failures >= own[0].work.attempts):
                yield "attempts", f"{label} failed in run {run.number} after {endings}"


def _passing(runs, calls):
    """After a compensation has begun, only a run that has come to it again may have effects."""
    sagas = set().union(*(each.compensating for each in runs))
    for undo in (each for each in calls if each.work.undoes in sagas):
        for call in calls:
            is_later = call.run.number > undo.run.number and not call.run.is_child
            if is_later and not call.work.undoes and undo.work.undoes not in call.compensating:
                yield "passed", f"{call.work.label} ran after {undo.work.label}"
                return


def _after_ending(ledger, handlers, ending):
    """Each task ends as its handler did, and no saga is left half done."""
    runs = [each for each in handlers if each.fresh_starts == handlers[-1].fresh_starts]
    if not runs or any(each.status.startswith("still") for each in ending.with_descendants):
        return
    latest = runs[-1]
    calls = [
        each
        for each in ledger.calls
        if each.run.fresh_starts == latest.fresh_starts and each.run.retries <= latest.retries
    ]
    for each in ending.with_descendants:
        yield from _warnings(ledger, each)
    if any(_CUT_BY_RESTART in text for text in ending.warnings):
        # A restart does not wait for a branch that the handler has left behind, and says so.
        left = {each.work.undoes for each in calls if each.run.turn < latest.turn} - {None}
        calls = [each for each in calls if left.isdisjoint((each.work.undoes, each.work.opens))]
    has_to_stop = any(each.has_own_error and (each.compensating or each.cleaning) for each in runs)
    if has_to_stop and ending.status == "failed" and "began to compensate" in ending.error:
        # No replay can finish a compensation for an error that does not come again.
        if not any(each.has_transient_error for each in runs):
            yield from _unfinished(calls)
        return
    if _may_stop_retry(ledger.runs) and any(
        "retry_stopped" in e.error for e in ending.with_descendants
    ):
        yield from _unfinished(calls)
        return
    has_alerted = any("alert" in each.work.label for each in calls)
    if ledger.replays and has_alerted and "did not reach the saved step" in ending.error:
        return  # In a test, each run must come to all saved steps.
    for task_id, last in {each.task_id: each for each in runs}.items():
        own = ending.descendants.get(task_id) if last.piece else ending
        if own is not None and last.retries == latest.retries:
            yield from _status(ledger, last, own, runs, calls)
            is_between_steps = not any(each.run is last for each in calls)
            if last.has_crashed and own.error == "crashed" and is_between_steps:
                # No handler sees such a crash, so its sagas stay open until a retry.
                calls = [e for e in calls if not (e.work.opens and e.run.life == last.life)]
    yield from _unfinished(calls)
    yield from tree_rules.left_open(runs, calls)


def _may_stop_retry(runs):
    """Whether a child may have reacted to a failure or a cancel, which a retry must not pass."""
    children = [each for each in runs if each.piece]
    has_failed = any(seen.kind == "failed" for each in children for seen in each.seen.values())
    return has_failed or any(each.compensating or each.cleaning for each in children)


def _status(ledger, last, ending, runs, calls):
    if ending.status == "cancelled":
        is_right = ledger.is_cancelled or bool(last.piece)
    elif last.has_crashed and ending.error == "crashed":
        is_right = True  # It was the last attempt.
    else:
        is_right = last.ending == {"completed": "returned"}.get(ending.status, ending.status)
    if not is_right:
        yield "stopped", f"the ending of run {last.number} is {last.ending}, its task's {ending}"
    sagas = set().union(*(each.compensating for each in runs if each.life == last.life))
    passed = {each.work.undoes for each in calls} & sagas - last.compensating
    if ending.status == "completed" and passed:
        yield "passed", f"run {last.number} completed without {sorted(passed)}"


def _warnings(ledger, ending):
    """A task has only the warnings that its program has given cause for."""
    has_crashed = any(each.has_crashed for each in ledger.runs)
    has_compensated = any(each.compensating or each.cleaning for each in ledger.runs)
    has_compensated |= any(e.startswith("fallback") for run in ledger.runs for e in run.awaited)
    for text in ending.warnings:
        if text.startswith("the cancel spares") and has_compensated:
            continue
        is_of_alert = "to the saved step 'alert" in text
        is_of_patch = has_crashed and "patch" in text
        is_of_retry = text.startswith("retry_stopped") and _may_stop_retry(ledger.runs)
        is_of_timeout = "of a cancelled branch was unfinished" in text
        is_of_new_key = ledger.fresh_starts and "runs it again with a new step_key" in text
        is_of_other_code = "other inputs" in text and any(e.is_refused for e in ledger.runs)
        is_of_restart = _CUT_BY_RESTART in text and any(
            each.has_restarted and (each.compensating or each.cleaning) for each in ledger.runs
        )
        causes = is_of_alert, is_of_patch, is_of_retry, is_of_timeout, is_of_new_key
        if not (is_of_other_code or is_of_restart or any(causes)):
            yield "warned", text


def _unfinished(calls):
    for saga, group in grouped(calls, lambda call: call.work.undoes).items():
        if saga and not any(each.work.left == 0 and each.ending == "returned" for each in group):
            yield "half compensated", f"the compensation of {saga} did not finish"


def _unended(ledger):
    for ending in (each for root in ledger.endings for each in root.with_descendants):
        if ending.status.startswith("still"):
            yield "endless", str(ending)
