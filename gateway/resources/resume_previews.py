"""Previews of a resume: groups the workflows, and lists the steps that would run again or stay.

The response has finished sentences, so that the dashboard and the command line use the same words.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import replace

from quorate.cluster.state_machine.operations import resumes
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.searches.resume_preview import (
    NAMES_MAX,
    Candidate,
    ListResumable,
    ListStranded,
    PreviewResume,
)
from quorate.cluster.state_machine.tasks.commands import Retry
from quorate.gateway.access.permits import renewed_caller
from quorate.gateway.resources import retry_previews
from quorate.gateway.resources.previews import format_count
from quorate.gateway.resources.search_steps import end_of_search, next_step
from quorate.gateway.schema import queries
from quorate.gateway.schema.outcomes import or_404
from quorate.gateway.schema.problems import Problem, of_refusal
from quorate.gateway.server.service import Service
from quorate.protocol import types

GROUPS_MAX = 20
_IDS_MAX = 100
EXCLUDED_MAX = 10_000  # The command and its operation list these workflows.

_NEW_KEYS = (
    "The steps that run again get new step keys, so an effect that was not undone happens twice."
    " A step that stays does not run again, even if it was undone. Quorate cannot know what each"
    " compensation has undone."
)
_FORWARD = (
    "The unfinished compensations are given up, but A FAILED COMPENSATION MAY HAVE HAD ITS EFFECT,"
    " for example if only its response was lost. Check that nothing was undone."
)
_REACHES_HIDDEN = "would reach a queue that the token may not use"
_FINISHES = "A workflow that has begun to compensate finishes that, and does not go forward."
_REFUSED_SIGNALS = (
    "A failed workflow refuses signals and cancellations. If a customer has cancelled since the"
    " failure, do not let that workflow go forward: try to cancel it, and follow the advice that"
    " you get. If signals were sent, send them again right after the resume, before the workflow's"
    " wait times out."
)
_OVERDUE = (
    "A workflow from a backup keeps its deadlines, so AN OVERDUE TIMEOUT FIRES AT ONCE. If it has"
    " missed a signal, run `quorate maintenance on`, resume it by its id, send the signal with"
    " --in-maintenance, and end the mode."
)
_CANCELLED = (
    "A cancelled workflow goes on from where it was. If one of its steps was undone elsewhere, such"
    " as by hand or before a restore, resume it from that step instead."
)
_OVERRIDES = (
    "THIS WORKFLOW WAS CANCELLED before it failed, and this resume may do its work after all. Go on"
    " only if whoever cancelled it wants that."
)
_AFTER_CANCEL = "cancelled before failing, and"
_DISCARDED_SIGNALS = (
    "The workflow WAITS AGAIN for each discarded signal, and times out if none comes. If these"
    " signals still hold, keep them (--signals keep). "
)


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
            "causes": _truncate(first.causes),
            "forward_from": first.forward_from,
            "again": _truncate(steps.again),
            "stay": _truncate(steps.stay),
            "compensations": _truncate(steps.compensations),
            "unfinished_compensations": _truncate(steps.unfinished),
            "discarded_signals": _truncate(steps.signals) if discards_signals else [],
            "reused_signals": [] if discards_signals else _truncate(steps.signals),
            "signalled": self._signalled if discards_signals else [],
        }


class Survey:
    """Collects the candidates of a resume with the options of *retry*. Add ancestors first."""

    def __init__(self, retry: Retry) -> None:
        self.parents: dict[str, None] = {}  # The ids of resumed tasks that have children.
        self.excluded: dict[str, int] = {}  # Task id -> number, if it would reach a hidden queue.
        self.arrival = 0  # For `ActOnTasks.ended_by`.
        self._retry = retry
        self._counts = Counter[str | None]()  # By `Candidate.left_out`; None means resumed.
        self._groups: dict[tuple[object, ...], _Group] = {}
        self._reason: str | None = None  # Why the first skipped task was skipped.
        self._warning = _NEW_KEYS if retry.from_step and not retry.goes_forward else None
        self._overrides_cancel = False
        self._oldest_runs: dict[str, str] = {}  # Schedule -> the id of its oldest run.
        self._waiting_runs: dict[str, dict[str, None]] = {}  # Schedule -> runs that would overlap.
        self._revived: set[str] = set()  # The tasks that become unfinished.
        self._oldest_number: int | None = None  # The lowest task number among the revived tasks.
        self._dependants: list[str] = []  # See `find_dependants`.

    def add(self, task: Candidate) -> None:
        """Count *task*, unless the resume of one of its ancestors takes care of it."""
        # `left_out` is the reason why the task is not resumed, or None if it is.
        if task.left_out != "compensated" and self.has_ancestor_of(task):
            if self.excluded.keys().isdisjoint(task.ancestors):
                self._revived.add(task.id)
            return
        if task.run is not None and self._must_wait(task.run):
            self._waiting_runs.setdefault(task.run.schedule, {})[task.run.task_id] = None
            return
        self._counts[task.left_out] += 1
        if task.left_out is None:
            self._add_resumed(task)
        if task.left_out in (None, "compensated"):
            key = task.type, task.left_out, task.group or frozenset(task.causes)
            self._groups.setdefault(key, _Group(task)).add(task)
        elif task.left_out == "skipped" and task.refused is not None:
            self._reason = self._reason or task.refused.detail

    def exclude(self, task: Candidate, reason: str) -> None:
        """Skip *task* and its descendants, because it would reach a hidden queue."""
        self.excluded[task.id] = task.number
        self._counts["skipped"] += 1
        self._reason = self._reason or reason

    def has_ancestor_of(self, task: Candidate) -> bool:
        """Whether an ancestor of *task* is resumed or excluded."""
        return any(id_ in self.parents or id_ in self.excluded for id_ in task.ancestors)

    async def find_dependants(self, service: Service) -> None:
        """Find the tasks that were cancelled because a resumed one had failed, at any distance."""
        cursor, index, until = self._oldest_number, 0, end_of_search()
        while cursor is not None:
            result = await next_step(service, ListStranded(cursor), index, until)
            for task_id, dependency in result.value.tasks:
                if dependency in self._revived and task_id not in self._revived:
                    self._revived.add(task_id)
                    self._dependants.append(task_id)
            cursor, index = result.value.next, result.index

    def serialize(self, remarks: Iterable[str] = ()) -> types.ResumePreview:
        """The response. Its summary ends with *remarks*."""
        counts = self._counts
        groups = sorted(self._groups.values(), key=lambda group: -group.count)
        rows = [group.serialize(discards_signals=self._retry.discards_signals) for group in groups]
        resumed = [row for row in rows if row["resumed"] and (row["again"] or row["stay"])]
        if self._retry.from_step is None:  # The others only finish their compensations.
            resumed = [row for row in resumed if row["group"] is None]
        discards = any(row["discarded_signals"] or row["signalled"] for row in resumed)
        advice = _DISCARDED_SIGNALS + _REFUSED_SIGNALS if discards else _REFUSED_SIGNALS
        cancel_warning = _OVERRIDES if self._overrides_cancel else None
        warning = " ".join(filter(None, (cancel_warning, self._warning)))
        return {
            "summary": "; ".join([*self._summary(), *remarks]),
            "matching": counts[None],
            "compensated": counts["compensated"],
            "skipped": counts["skipped"],
            "reason": self._reason,
            "warning": warning if warning and counts[None] else None,
            "signals_advice": advice if resumed and self._warning != _OVERDUE else None,
            "groups": rows[:GROUPS_MAX],
            "other_groups": len(groups[GROUPS_MAX:]),
            "waiting_runs": [
                {"schedule": schedule, "count": len(ids), "tasks": list(ids)[:_IDS_MAX]}
                for schedule, ids in self._waiting_runs.items()
            ],
            "dependants": self._dependants,
        }

    def _must_wait(self, run: resumes.ExclusiveRun) -> bool:
        """Whether *run* would overlap. The first run seen of each schedule becomes its oldest."""
        oldest = self._oldest_runs.setdefault(run.schedule, run.task_id)
        return run.is_busy or oldest != run.task_id

    def _add_resumed(self, task: Candidate) -> None:
        self._revived.update((task.id, *task.ancestors))
        self._oldest_number = min(task.root_number, self._oldest_number or task.root_number)
        if task.has_children:
            self.parents[task.id] = None
        self._overrides_cancel |= task.overrides_cancel
        # Only one warning is shown. The first two replace an earlier one, the others do not.
        if task.is_from_backup:
            self._warning = _OVERDUE
        elif task.steps.unfinished and self._retry.goes_forward:
            self._warning = _FORWARD
        elif task.group is not None:
            self._warning = self._warning or _FINISHES
        elif task.is_cancelled and task.steps.stay:
            self._warning = self._warning or _CANCELLED

    def _summary(self) -> list[str]:
        counts, step, hidden = self._counts, self._retry.from_step, len(self.excluded)
        left_out = (
            (counts["compensated"], "has compensated, and is", "have compensated, and are"),
            (counts["cancelled"], f"was {_AFTER_CANCEL} is", f"were {_AFTER_CANCEL} are"),
            (counts["skipped"] - hidden, "cannot go on, and is", "cannot go on, and are"),
            (hidden, f"{_REACHES_HIDDEN}, and is", f"{_REACHES_HIDDEN}, and are"),
            (
                counts["unselected"],
                "has not compensated in that way, and is",
                "have not compensated in that way, and are",
            ),
            (
                sum(map(len, self._waiting_runs.values())),
                "would overlap with another run of its schedule, and is",
                "would overlap with other runs of their schedules, and are",
            ),
        )
        start = "" if step is None else f" from {step!r}"
        resumed = f"{format_count(counts[None], 'task', 'tasks')} would be resumed{start}"
        remarks = [f"{format_count(count, *words)} left out" for count, *words in left_out if count]
        return [resumed, *remarks]


async def preview_task(service: Service, retry: Retry) -> types.ResumePreview:
    """Preview a resume by id. A refusal is raised, unless the workflow has compensated."""
    result = await service.read(PreviewResume(retry), queries.FRESH)
    task = or_404(result.value, "task", retry.task_id, {})
    if task.left_out == "skipped" and task.refused is not None:
        raise of_refusal(task.refused, {})
    survey, remarks = Survey(retry), []
    survey.add(task._replace(run=None))  # A resume by id ignores a schedule's ban on overlaps.
    if task.left_out is None and (preview := await retry_previews.read(service, retry)):
        retry_previews.check(retry, preview)
        remarks = retry_previews.describe_children(list(preview.children))
        if preview.is_from_backup:
            remarks.append(retry_previews.OF_BACKUP)
    await survey.find_dependants(service)
    return survey.serialize(remarks)


async def survey_matches(service: Service, command: ActOnTasks) -> Survey:
    """Examine all tasks that match.

    Raises:
        Problem: 403 if it would reach a hidden child, and cannot leave that workflow out.
    """
    query = ListResumable(command)
    survey = Survey(resumes.retry_of(command, ""))  # It needs only the options, not a task's id.
    until = end_of_search()
    result = await service.read(query, queries.FRESH)
    survey.arrival = result.value.arrival
    while True:
        began = service.now()
        for task in result.value.tasks:
            await _add_or_exclude(service, survey, command, task)
        until += service.now() - began  # These checks do not count against the time limit.
        if result.value.next is None:
            return survey
        query = replace(query, cursor=result.value.next)
        result = await next_step(service, query, result.index, until)


async def _add_or_exclude(
    service: Service, survey: Survey, command: ActOnTasks, task: Candidate
) -> None:
    """Add *task*, or exclude it if its resume would reach a queue that the caller may not use."""
    is_parent = task.left_out is None and task.has_children and not survey.has_ancestor_of(task)
    if is_parent and (caller := renewed_caller()) is not None and caller.is_limited:
        retry = resumes.retry_of(command, task.id)
        preview = await retry_previews.read(service, retry, queries.STALE)
        try:
            if preview is not None:
                retry_previews.check(retry, preview)
        except Problem as problem:
            if len(survey.excluded) == EXCLUDED_MAX:
                detail = f"over {EXCLUDED_MAX:,} workflows {_REACHES_HIDDEN}: use more filters"
                raise Problem("forbidden", detail) from None
            survey.exclude(task, problem.detail)
            return
    survey.add(task)


def _truncate(names: tuple[str, ...]) -> list[str]:
    return [*names[:NAMES_MAX], "…"] if len(names) > NAMES_MAX else list(names)
