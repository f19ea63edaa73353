"""Counts who still needs the former names and the patches of a program. It does no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

from quorate.cluster.state_machine.step_values import BEGUN_PREFIX, PATCH_PREFIX
from quorate.node.checking.findings import EXAMPLES_MAX, LEVELS, Finding
from quorate.node.checking.local_run import LocalRun
from quorate.node.checking.saved_tasks import SavedTask
from quorate.node.worker.steps.matching import base_of
from quorate.node.worker.tasks import Handler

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


class Leftovers:
    """Those of one program. A patch is known once a workflow has come to it."""

    def __init__(self, handlers: Mapping[str, Handler[..., Any]]) -> None:
        self._handlers = handlers
        self._found: dict[tuple[Means, str, str], Leftover] = {}
        self._unclear: set[str] = set()  # The handlers with a workflow that may need anything.
        for handler in handlers.values():
            for name in handler.former_names:
                self._get("former_name", handler, name)
            for name in handler.renamed_steps:
                self._get("renamed_step", handler, name)

    def add_type(self, type_: str, example: str) -> None:
        """Note a task or a schedule of this type."""
        handler = self._handlers.get(type_)
        if handler is not None and type_ != handler.name:
            self._need("former_name", handler, type_, example)

    def add_findings(self, type_: str, findings: Iterable[Finding]) -> None:
        """Note the findings of a workflow. With some, its replay may have ended early."""
        is_unclear = any(LEVELS[e.kind] != "note" and e.kind != "dropped_field" for e in findings)
        if is_unclear and type_ in self._handlers:
            self._unclear.add(self._handlers[type_].name)

    def add_run(self, saved: SavedTask, run: LocalRun) -> None:
        """Note the dry run of a workflow."""
        handler, task_id = self._handlers[saved.task["type"]], saved.task["id"]
        steps = {each["name"]: each for each in saved.steps}
        for name in run.made:
            if name.startswith(PATCH_PREFIX):
                patch = name.removeprefix(PATCH_PREFIX)
                self._get("patch", handler, patch)
                if (steps.get(name) or run.steps.added.get(name, {})).get("result") is not True:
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
            is_clear = each.kind == "former_name" or each.type not in self._unclear
            each.removable = is_clear and not each.count
        return sorted(self._found.values(), key=lambda each: (each.type, each.kind, each.name))

    def _get(self, kind: Means, handler: Handler[..., Any], name: str) -> Leftover:
        return self._found.setdefault(
            (kind, handler.name, name), Leftover(kind, handler.name, name)
        )

    def _need(self, kind: Means, handler: Handler[..., Any], name: str, example: str) -> None:
        leftover = self._get(kind, handler, name)
        leftover.count += 1
        if len(leftover.examples) < EXAMPLES_MAX:
            leftover.examples.append(example)
