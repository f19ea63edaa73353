"""Counts who still needs the former names and the patches of a program. It does no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

from quorate.cluster.state_machine.step_values import BEGUN_PREFIX, PATCH_PREFIX
from quorate.node.checking.findings import EXAMPLES_MAX, LEVELS, Finding
from quorate.node.checking.local_run import LocalRun
from quorate.node.checking.saved_tasks import SavedTask
from quorate.worker.handler import Handler
from quorate.worker.session.actions import Object
from quorate.worker.steps.matching.matching import base_of

Means = Literal["former_name", "renamed_step", "patch"]


@dataclass(slots=True)
class Leftover:
    """Something that a handler has only for the tasks of earlier code."""

    kind: Means
    type: str
    name: str
    count: int = 0  # How many tasks and schedules need it.
    examples: list[str] = field(default_factory=list)
    removable: bool = False
    unknown_because: list[str] = field(default_factory=list)  # Why the count may be too low.


class Leftovers:
    """Those of one program. A patch is known once a workflow has come to it."""

    def __init__(self, handlers: Mapping[str, Handler[..., Any]]) -> None:
        self._handlers = handlers
        self._found: dict[tuple[Means, str, str], Leftover] = {}
        self._unseen: list[str] = []  # Why there may be tasks that the check has not seen.
        self._unjudged: set[str] = set()  # The types with a workflow that may need anything.
        for handler in handlers.values():
            for name in handler.former_names:
                self._get("former_name", handler, name)
            for name in handler.renamed_steps:
                self._get("renamed_step", handler, name)

    def add_unseen(self, reason: str) -> None:
        """Note that the check leaves out tasks or schedules. They may need anything."""
        if reason not in self._unseen:
            self._unseen.append(reason)

    def add_task(self, task: Object, example: str) -> None:
        """Note the type of a task or of a schedule's task, and the type that it will notify."""
        notify = task.get("notify") or ""
        notified = notify if isinstance(notify, str) else notify["type"]
        for type_ in dict.fromkeys((task["type"], notified)):
            handler = self._handlers.get(type_)
            if handler is not None and type_ != handler.name:
                self._need("former_name", handler, type_, example)

    def add_findings(self, type_: str, findings: Iterable[Finding]) -> None:
        """Note the findings of a workflow. With some, its replay may have ended early."""
        if any(LEVELS[each.kind] != "note" and each.kind != "dropped_field" for each in findings):
            self._unjudged.add(self._handlers[type_].name if type_ in self._handlers else type_)

    def add_run(self, saved: SavedTask, run: LocalRun) -> None:
        """Note the dry run of a workflow."""
        handler, task_id = self._handlers[saved.task["type"]], saved.task["id"]
        steps = {each["name"]: each for each in saved.steps}
        for name, made in run.made.items():
            if name.startswith(PATCH_PREFIX):
                patch = name.removeprefix(PATCH_PREFIX)
                self._get("patch", handler, patch)
                if not made.value:
                    self._need("patch", handler, patch, task_id)
        if handler.renamed_steps:
            names = (*steps, *(saved.page or {}).get("discarded", ()))
            bases = {base_of(name.removeprefix(BEGUN_PREFIX)) for name in names}
            # The key of a function that has not ended is made from the former name.
            unended = {base_of(each.step.name) for each in run.starts}
            for former, new in handler.renamed_steps.items():
                if former in bases or new in unended:
                    self._need("renamed_step", handler, former, task_id)

    def all(self) -> list[Leftover]:
        """All of them, by type."""
        for each in self._found.values():
            each.unknown_because = self._unseen + self._doubts_about(each)
            each.removable = not (each.count or each.unknown_because)
        return sorted(self._found.values(), key=lambda each: (each.type, each.kind, each.name))

    def _doubts_about(self, leftover: Leftover) -> list[str]:
        if leftover.kind == "former_name":  # The type of a task is known without a replay.
            return []
        doubts = []
        if leftover.type in self._unjudged:
            doubts.append("some of its workflows have problems or could not be checked")
        if self._unjudged - self._handlers.keys():
            doubts.append("some workflows have no handler, and may belong to this one")
        return doubts

    def _get(self, kind: Means, handler: Handler[..., Any], name: str) -> Leftover:
        return self._found.setdefault(
            (kind, handler.name, name), Leftover(kind, handler.name, name)
        )

    def _need(self, kind: Means, handler: Handler[..., Any], name: str, example: str) -> None:
        leftover = self._get(kind, handler, name)
        leftover.count += 1
        if len(leftover.examples) < EXAMPLES_MAX:
            leftover.examples.append(example)
