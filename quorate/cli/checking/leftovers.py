"""Counts the tasks and schedules that still need a program's former names and patches.

`quorate check` uses the counts to say which of them can be removed. This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Any, Literal

from quorate.base.values.step_values import BEGUN_PREFIX, PATCH_PREFIX, base_of
from quorate.cli.checking.findings import EXAMPLES_MAX, LEVELS, Finding
from quorate.cli.checking.local_run import LocalRun
from quorate.cli.checking.saved_tasks import SavedTask
from quorate.worker.handler import Handler
from quorate.worker.session.actions import Object

LeftoverKind = Literal["former_name", "renamed_step", "patch"]


@dataclass(slots=True)
class Leftover:
    """A former name, a renamed step or a patch, which only tasks of earlier code need."""

    kind: LeftoverKind
    type: str  # The handler's task type.
    name: str  # The former name of the type or the step, or the name of the patch.
    count: int = 0  # How many tasks and schedules need it.
    examples: list[str] = field(default_factory=list)
    removable: bool = False
    unknown_because: list[str] = field(default_factory=list)  # Why the count may be too low.


class Leftovers:
    """Collects the leftovers of a program's handlers, and counts what needs each one.

    Handlers declare their former names and renamed steps. A patch is a call in the code, so it is
    found only when the dry run of a workflow reaches it.
    """

    def __init__(self, handlers: Mapping[str, Handler[..., Any]]) -> None:
        self._handlers = handlers
        self._leftovers: dict[tuple[LeftoverKind, str, str], Leftover] = {}
        self._unseen: list[str] = []  # Why there may be tasks that the check has not seen.
        # The types with a workflow whose replay may have ended early, so its needs are unknown.
        self._incomplete_types: set[str] = set()
        for handler in handlers.values():
            for name in handler.former_names:
                self._get_or_add("former_name", handler, name)
            for name in handler.renamed_steps:
                self._get_or_add("renamed_step", handler, name)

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
                self._count_use("former_name", handler, type_, example)

    def add_findings(self, type_: str, findings: Iterable[Finding]) -> None:
        """Note whether a workflow has findings that may have ended its replay early."""
        if any(LEVELS[kind] != "note" and kind != "dropped_field" for kind, _ in findings):
            handler = self._handlers.get(type_)
            self._incomplete_types.add(type_ if handler is None else handler.name)

    def add_run(self, saved: SavedTask, run: LocalRun) -> None:
        """Note the dry run of a workflow."""
        handler, task_id = self._handlers[saved.task["type"]], saved.task["id"]
        steps = {step["name"]: step for step in saved.steps}
        for name, made in run.made.items():
            if name.startswith(PATCH_PREFIX):
                patch = name.removeprefix(PATCH_PREFIX)
                self._get_or_add("patch", handler, patch)
                if not made.value:
                    self._count_use("patch", handler, patch, task_id)
        if handler.renamed_steps:
            names = (*steps, *(saved.page or {}).get("discarded", ()))
            bases = {base_of(name.removeprefix(BEGUN_PREFIX)) for name in names}
            # The key of a function that has not ended is made from the former name.
            unended = {base_of(start.step.name) for start in run.starts}
            for former, new in handler.renamed_steps.items():
                if former in bases or new in unended:
                    self._count_use("renamed_step", handler, former, task_id)

    def all(self) -> list[Leftover]:
        """Return the leftovers, sorted by task type, and decide which ones are removable."""
        for leftover in self._leftovers.values():
            leftover.unknown_because = self._unseen + self._why_unknown(leftover)
            leftover.removable = not (leftover.count or leftover.unknown_because)
        return sorted(self._leftovers.values(), key=attrgetter("type", "kind", "name"))

    def _why_unknown(self, leftover: Leftover) -> list[str]:
        if leftover.kind == "former_name":  # The type of a task is known without a replay.
            return []
        reasons = []
        if leftover.type in self._incomplete_types:
            reasons.append("some of its workflows have problems or could not be checked")
        if self._incomplete_types - self._handlers.keys():
            reasons.append("some workflows have no handler, and may belong to this one")
        return reasons

    def _get_or_add(self, kind: LeftoverKind, handler: Handler[..., Any], name: str) -> Leftover:
        key = kind, handler.name, name
        return self._leftovers.setdefault(key, Leftover(*key))

    def _count_use(
        self, kind: LeftoverKind, handler: Handler[..., Any], name: str, example: str
    ) -> None:
        leftover = self._get_or_add(kind, handler, name)
        leftover.count += 1
        if len(leftover.examples) < EXAMPLES_MAX:
            leftover.examples.append(example)
