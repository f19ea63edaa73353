"""Previews of a resume: groups the workflows, and lists the steps that would run again or stay.

The response has finished sentences, so that the dashboard and the command line use the same words.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace

from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations import resumes
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.read_only.searches.resume_preview import (
    NAMES_MAX,
    Candidate,
    ListRelatives,
    ListResumable,
    PreviewResume,
    Relative,
)
from quorate.cluster.state_machine.tasks.commands import Retry
from quorate.gateway.resources import settling
from quorate.gateway.resources.bulk_actions import count_matches
from quorate.gateway.resources.search_steps import end_of_search, next_step
from quorate.gateway.schema import queries
from quorate.gateway.schema.outcomes import or_404
from quorate.gateway.schema.problems import Problem, of_refusal
from quorate.gateway.server.service import Service
from quorate.protocol import types
from quorate.runtime.wording import format_count

GROUPS_MAX = 20
CHILDREN_MAX = 1_000
EXCLUDED_MAX = 10_000  # The command and its operation list these workflows.
EXAMINED_MAX = 20_000  # Where it may, a survey only counts the further tasks.
_IDS_MAX = 100
_DAY_MS = 86_400_000

_OVERRIDES = (
    "THIS WORKFLOW WAS CANCELLED, and this resume does its work after all. Go on only if whoever"
    " cancelled it wants that, and nothing was undone elsewhere."
)
_KEEPS_CANCEL = (
    "A workflow that was cancelled only finishes its cancellation. Going forward or starting over,"
    " which needs its id, would override the cancel."
)
_NEW_KEYS = (
    "The steps that get new keys repeat each effect that was not undone. A step that stays does not"
    " run again, even if it was undone. Quorate cannot know what each compensation has undone."
    " A KEY THAT COMES FROM A STEP THAT STAYS, OR FROM YOUR OWN DATA, DOES NOT CHANGE. A bank may"
    " answer it with the success of the refunded charge, and the work is then done unpaid. So go"
    " back to the step that made the key. If your data makes it, submit a task with another key."
)
_FORWARD = (
    "The unfinished compensations are given up, but A FAILED COMPENSATION MAY HAVE HAD ITS EFFECT,"
    " for example if only its response was lost. Check that nothing was undone."
)
_OF_CANCELLED = (
    "SOMEBODY MAY HAVE CANCELLED THESE TASKS ON PURPOSE. A workflow that was cancelled before its"
    " first step counts as a plain task, and runs too."
)
_FINISHES = "A workflow that has begun to compensate finishes that, and does not go forward."
_OF_CHILDREN = (
    "A child that has begun to compensate FINISHES THAT, DOES NOT GO FORWARD, and may stop its"
    " parent. If its work is still wanted, preview its own resume first."
)
_ALONE = (
    "A child has completed alone, but its parent still gets its failure. Give its step a result."
)
_OF_BACKUP = (
    "A workflow from a backup repeats all that was done after the backup. It keeps its deadlines,"
    " so AN OVERDUE TIMEOUT FIRES AT ONCE. If it has missed a signal, run `quorate maintenance on`,"
    " resume it by its id, send the signal with --in-maintenance, and end the mode."
)
_OVERTAKEN = (
    "A LATER TASK WITH THE SAME ORDERING KEY HAS COMPLETED OR IS DUE. This one would run after it,"
    " and may write old data over new."
)
_AGE = (
    "The work that runs again was first tried up to {} ago, so A PROVIDER MAY HAVE FORGOTTEN ITS"
    " KEY. Check that it had no effect then. If a step had its effect, give it its result."
)
_DISCARDED_SIGNALS = (
    "The workflow WAITS AGAIN for each discarded signal, and times out if none comes. If these"
    " signals still hold, keep them (--signals keep), or send them again with new ids."
)
_LEFT_OUT = {
    "compensated": ("has compensated, and is", "have compensated, and are"),
    "cancelled": ("was cancelled, and is", "were cancelled, and are"),
    "skipped": ("cannot go on, and is", "cannot go on, and are"),
    "unselected": (
        "has not compensated in that way, and is",
        "have not compensated in that way, and are",
    ),
    "unfinished": ("has not completed that step, and is", "have not completed that step, and are"),
    "cut_off": (
        "with max_attempts=1 was cut off after its start, and is",
        "with max_attempts=1 were cut off after their start, and are",
    ),
    "overtaken": (
        "was overtaken by a later task of its ordering key, and is",
        "were overtaken by later tasks of their ordering keys, and are",
    ),
    "overlapping": (
        "would overlap with another run of its schedule, and is",
        "would overlap with other runs of their schedules, and are",
    ),
}
_ACTIONS = {
    "resume": ("is resumed", "are resumed"),
    "rerun": ("runs again after a resume by id", "run again after a resume by id"),
    "replace": ("starts over with new keys", "start over with new keys"),
    "stay": ("stays as it is", "stay as they are"),
}


class _Group:
    """Candidates that a resume treats alike. The first one is the example for all of them."""

    def __init__(self, first: Candidate) -> None:
        self.first = first
        self.count = 0
        self._signalled: list[str] = []  # The ids of the first candidates that have signals.

    def add(self, task: Candidate) -> None:
        self.count += 1
        if task.steps.signals and len(self._signalled) < _IDS_MAX:
            self._signalled.append(task.id)

    def serialize(self, *, discards_signals: bool) -> types.ResumeGroup:
        first, steps = self.first, self.first.steps
        return {
            "type": first.type,
            "count": self.count,
            "example": first.id,
            "resumed": first.left_out is None,
            "group": first.group,
            "cancelled": first.cancel is not None,
            "causes": _truncate(first.causes),
            "forward_from": first.forward_from,
            "past_from": first.settled.past_from,
            "past_to_finish": list(first.settled.past_to_finish),
            "given": list(first.settled.given),
            "passed": list(first.settled.passed),
            "accepted": list(first.settled.accepted),
            "failed": list(first.settled.failed),
            "paused": first.is_paused,
            "again": _truncate(steps.again),
            "new_keys": _truncate(steps.new_keys),
            "stay": _truncate(steps.stay),
            "compensations": _truncate(steps.compensations),
            "unfinished_compensations": _truncate(steps.unfinished),
            "discarded_signals": _truncate(steps.signals) if discards_signals else [],
            "reused_signals": [] if discards_signals else _truncate(steps.signals),
            "signalled": self._signalled if discards_signals else [],
        }


class Survey:
    """Collects the candidates of a resume with the options of *retry*. Add ancestors first."""

    def __init__(self, retry: Retry, *, is_of_cancelled: bool = False) -> None:
        self.excluded: dict[str, int] = {}  # Task id -> number: see `exclude`.
        self.is_encrypted = False  # See `Settled`.
        self.arrival = 0  # For `ActOnTasks.ended_by`.
        self.unexamined = 0  # How many more tasks match.
        self._retry, self._is_of_cancelled = retry, is_of_cancelled
        self._parents: set[str] = set()  # The ids of resumed tasks that have children.
        self._counts = Counter[str | None]()  # By `Candidate.left_out`; None means resumed.
        self._groups: dict[tuple[object, ...], _Group] = {}
        self._reason: str | None = None  # Why the first skipped task was skipped.
        self._warnings: dict[str, None] = {}
        self._age_ms = 0
        self._oldest_runs: dict[str, str] = {}  # Schedule -> the id of its oldest run.
        self._waiting_runs: dict[str, dict[str, None]] = {}  # Schedule -> runs that would overlap.
        self._children: list[Relative] = []
        self._dependants: dict[str, None] = {}

    def is_reached(self, task: Candidate) -> bool:
        """Whether *task* goes with a resumed or excluded ancestor, or with a dependency."""
        has_ancestor = any(id_ in self._parents or id_ in self.excluded for id_ in task.ancestors)
        return task.left_out != "compensated" and (has_ancestor or task.id in self._dependants)

    def add(self, task: Candidate, relatives: list[Relative]) -> None:
        """Count *task*, whose resume reaches these *relatives*."""
        if task.run is not None and self._must_wait(task.run):
            self._waiting_runs.setdefault(task.run.schedule, {})[task.run.task_id] = None
            return
        self._counts[task.left_out] += 1
        if task.left_out in (None, "compensated") or task.is_overtaken:
            cause = task.group or frozenset(task.causes)
            key = task.type, task.left_out, task.is_paused, task.cancel, cause
            is_held = task.cancel and not self._retry.task_id  # No filter overrides a cancel.
            example = _without_other_ways(task) if is_held else task
            self._groups.setdefault(key, _Group(example)).add(task)
        elif task.left_out == "skipped" and task.refused is not None:
            self._reason = self._reason or task.refused.detail
        if task.left_out is None:
            self._parents.update([task.id] if task.relatives else [])
            self._children += [one for one in relatives if one.step is not None]
            self._dependants |= {one.id: None for one in relatives if one.step is None}
            self._warnings |= dict.fromkeys(self._warnings_of(task, relatives))
            self._warnings |= dict.fromkeys(settling.warnings_of(task.settled))
            self.is_encrypted |= task.settled.is_encrypted
            self._age_ms = max(self._age_ms, task.age_ms)

    def exclude(self, task: Candidate, problem: Problem) -> None:
        """Skip *task* and its descendants, because of a *problem* that the operation cannot see."""
        if len(self.excluded) == EXCLUDED_MAX:
            advice = f"more than {EXCLUDED_MAX:,} workflows would be skipped, so use more filters"
            raise Problem(problem.code, f"{problem.detail}; {advice}")
        self.excluded[task.id] = task.number
        self._counts["skipped"] += 1
        self._reason = self._reason or problem.detail

    def serialize(self) -> types.ResumePreview:
        """The response. Unusual children come before those that are simply resumed."""
        groups = sorted(self._groups.values(), key=lambda group: -group.count)
        rows = [group.serialize(discards_signals=self._retry.discards_signals) for group in groups]
        discards = any(row["resumed"] and row["signalled"] for row in rows)
        days = self._age_ms // _DAY_MS
        age = [_AGE.format(format_count(days, "day"))] if days else []
        children = sorted(self._children, key=lambda child: child.action == "resume")
        return {
            "summary": "; ".join(self._summary()),
            "matching": self._counts[None] + self.unexamined,
            "compensated": self._counts["compensated"],
            "overtaken": self._counts["overtaken"],
            "cut_off": self._counts["cut_off"],
            "skipped": self._counts["skipped"],
            "reason": self._reason,
            "warning": " ".join([*self._warnings, *age]) or None,
            "signals_advice": _DISCARDED_SIGNALS if discards else None,
            "groups": rows[:GROUPS_MAX],
            "other_groups": len(groups[GROUPS_MAX:]),
            "waiting_runs": [
                {"schedule": schedule, "count": len(ids), "tasks": list(ids)[:_IDS_MAX]}
                for schedule, ids in self._waiting_runs.items()
            ],
            "children": [_serialize_child(child) for child in children[:CHILDREN_MAX]],
            "dependants": list(self._dependants),
        }

    def _must_wait(self, run: resumes.ExclusiveRun) -> bool:
        """Whether *run* would overlap. The first run seen of each schedule becomes its oldest."""
        oldest = self._oldest_runs.setdefault(run.schedule, run.task_id)
        return run.is_busy or oldest != run.task_id

    def _warnings_of(self, task: Candidate, relatives: list[Relative]) -> list[str]:
        is_plain, goes_forward = self._retry.from_step is None, self._retry.goes_forward
        applies = {
            _OVERRIDES: task.cancel == "overridden",
            _OF_CANCELLED: self._is_of_cancelled and not task.cancel,
            _KEEPS_CANCEL: task.cancel == "kept",
            _OVERTAKEN: task.is_overtaken,
            _OF_BACKUP: task.is_from_backup,
            _NEW_KEYS: not (is_plain or goes_forward),
            _FORWARD: goes_forward and task.steps.unfinished,
            _FINISHES: is_plain and task.group and not (task.cancel or self._retry.past),
            _OF_CHILDREN: any(one.has_begun and one.action == "resume" for one in relatives),
            _ALONE: any((one.status, one.action) == ("completed", "stay") for one in relatives),
        }
        return [text for text, is_so in applies.items() if is_so]

    def _summary(self) -> Iterator[str]:
        step = self._retry.from_step
        start = "" if step is None else f" from {step!r}"
        tasks = format_count(self._counts[None] + self.unexamined, "task")
        yield f"{'up to ' * bool(self.unexamined)}{tasks} would be resumed{start}"
        if self.unexamined:
            yield f"this preview has not examined the newest {self.unexamined:,}"
        children = Counter((child.status, child.action) for child in self._children)
        for (status, action), count in children.items():
            word, (one, many) = "missing" if status == "gone" else status, _ACTIONS[action]
            yield format_count(count, f"{word} child {one}", f"{word} children {many}")
        if count := len(self._dependants):
            yield format_count(count, "cancelled dependant follows", "cancelled dependants follow")
        counts = self._counts + Counter(overlapping=sum(map(len, self._waiting_runs.values())))
        for reason, words in _LEFT_OUT.items():
            if counts[reason]:
                yield f"{format_count(counts[reason], *words)} left out"


async def survey_task(
    service: Service, retry: Retry, *, is_preview: bool, takes_overtaken: bool
) -> Survey:
    """Examine a resume by id, and raise its refusal. A preview only counts an overtaken task."""
    result = await service.read(PreviewResume(retry), queries.FRESH)
    task = or_404(result.value, "task", retry.task_id, {})
    survey = Survey(retry)
    if task.left_out and task.refused:
        raise of_refusal(task.refused, {})
    if task.is_overtaken and not takes_overtaken:
        if not is_preview:
            raise Problem(
                "not_retryable",
                f"task {task.id} was overtaken by a later task of its ordering key, and may write"
                " old data over new. To run it anyway, add --overtaken, or set `overtaken`",
            )
        task = task._replace(left_out="overtaken", relatives=())
    survey.add(task, await _relatives(service, task, retry, result.index, is_preview=is_preview))
    return survey


async def survey_matches(service: Service, command: ActOnTasks, *, is_preview: bool) -> Survey:
    """Examine the tasks that match: the oldest, or all if the operation depends on the survey."""
    query, retry = ListResumable(command), resumes.retry_of(command, "")
    survey = Survey(retry, is_of_cancelled=command.filter.status is TaskStatus.CANCELLED)
    until, examined = end_of_search(), 0
    may_stop = command.from_step is None and command.visible is None
    result = await service.read(query, queries.FRESH)
    survey.arrival = result.value.arrival
    while True:
        began = service.now()
        for task in result.value.tasks:
            if survey.is_reached(task):
                continue
            try:
                found = await _relatives(service, task, retry, result.index, is_preview=is_preview)
            except Problem as problem:
                if problem.code != "forbidden":
                    raise
                survey.exclude(task, problem)
            else:
                survey.add(task, found)
        until += service.now() - began  # These checks do not count against the time limit.
        if result.value.next is None:
            return survey
        examined += len(result.value.tasks)
        if may_stop and examined >= EXAMINED_MAX:
            matching, _ = await count_matches(service, command)
            survey.unexamined = max(0, matching - examined)
            return survey
        query = replace(query, cursor=result.value.next)
        result = await next_step(service, query, result.index, until)


async def _relatives(
    service: Service, task: Candidate, retry: Retry, index: int, *, is_preview: bool
) -> list[Relative]:
    """The tasks that the resume of *task* reaches, if a preview or a check needs them.

    Raises:
        Problem: one is a child in a hidden queue.
    """
    found: list[Relative] = []
    until = end_of_search()
    pending = task.relatives if is_preview or retry.visible else ()
    while pending:
        result = await next_step(service, ListRelatives(pending, retry.visible), index, until)
        found += result.value.found
        pending = result.value.next
    for child in found:
        if child.status == "hidden" and child.action != "stay":
            what = f"the resume of {task.id} would reach the child of the step {child.step!r}"
            raise Problem("forbidden", f"{what}, which is in a queue that the token may not use")
    return found


def _without_other_ways(task: Candidate) -> Candidate:
    settled = task.settled._replace(past_from=None)
    return task._replace(group=None, forward_from=None, settled=settled)


def _serialize_child(child: Relative) -> types.PreviewedChild:
    step, status = child.step or "", str(child.status)
    return {
        "id": child.id,
        "step": step,
        "type": child.type,
        "status": status,
        "action": child.action,
    }


def _truncate(names: tuple[str, ...]) -> list[str]:
    return [*names[:NAMES_MAX], "…"] if len(names) > NAMES_MAX else list(names)
