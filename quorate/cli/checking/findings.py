"""Collects the findings of `quorate check` in a bounded number of groups. It does no I/O."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

EXAMPLES_MAX = 3
GROUPS_MAX = 20  # For each kind and task type. Further findings share one more group.
TEXT_CHARACTERS_MAX = 600

Level = Literal["problem", "unchecked", "note"]
Subject = Literal["task", "schedule", "queue", "limit", "handler", "cluster"]
Kind = Literal[
    "no_handler",
    "misfit",
    "dropped_field",
    "stops",
    "repeats",
    "late_step",
    "other_wait",
    "unknown_queue",
    "unchecked",
    "fails",
    "skips",
    "warning",
    "other_queue",
    "needs_apply",
    "new_schedule",
    "upgrade",
]
LEVELS: dict[Kind, Level] = {
    "no_handler": "problem",
    "misfit": "problem",
    "dropped_field": "problem",
    "stops": "problem",
    "repeats": "problem",
    "late_step": "problem",
    "other_wait": "problem",
    "unknown_queue": "problem",
    "unchecked": "unchecked",
    "fails": "note",
    "skips": "note",
    "warning": "note",
    "other_queue": "note",
    "needs_apply": "note",
    "new_schedule": "note",
    "upgrade": "note",
}

# A check does not know the former code, so each remedy names the change that it is for.
_DEFAULT = "If you have added a parameter or a field, give it a default."
_PATCH = "If you have changed the steps, put the change behind context.patched."
_REMEDIES: dict[Kind, str] = {
    "no_handler": "If you have renamed or moved the handler, add this type to its former_names,"
    " or its old and new schedules may both run. `quorate schedules delete` ends the schedule of a"
    " removed handler. To leave out other applications, name your queues with --queue.",
    "misfit": f"{_DEFAULT} If you have renamed or removed one, keep the old one with a default.",
    "dropped_field": "If you have renamed the field, let its class read both names.",
    "stops": f"{_PATCH} If you have added a field to a result, give it a default.",
    "late_step": "If you have added, moved or removed a step, put that behind context.patched.",
    "other_wait": "Put the change of the wait behind context.patched.",
}

# The parts of a finding's text that differ from task to task: a rejected value, and numbers.
_VALUE = re.compile(r", not .*?(?=: [\w.]+: |$)|\d+", re.DOTALL)


class Finding(NamedTuple):
    """One thing that the code would do to one task or schedule."""

    kind: Kind
    text: str

    @property
    def remedy(self) -> str | None:
        """How to change the code, unless the text says that."""
        return None if "context.patched" in self.text else _REMEDIES.get(self.kind)

    def lines(self) -> list[str]:
        """The finding, and below it any remedy."""
        return [f"{self.kind}: {self.text}", *([f"  {self.remedy}"] if self.remedy else [])]


@dataclass(slots=True)
class Group:
    """The findings of one kind and task type whose texts differ only in values and numbers."""

    kind: Kind
    type: str  # For a queue, its name.
    of: Subject
    text: str  # That of the first example.
    remedy: str | None = None
    count: int = 0
    examples: list[str] = field(default_factory=list)  # Ids of tasks, or names of schedules.


def is_accepted(kind: Kind, type_: str, accepted: Collection[str]) -> bool:
    """Whether *accepted*, which has entries of the form `KIND[:TYPE]`, covers a finding."""
    return kind in accepted or f"{kind}:{type_}" in accepted


class Findings:
    """The groups of one check."""

    def __init__(self) -> None:
        self._groups: dict[tuple[Kind, str, str, str], Group] = {}
        self._sizes: Counter[tuple[Kind, str]] = Counter()

    def add(self, findings: Iterable[Finding], type_: str, of: Subject, name: str) -> None:
        """Count the task, schedule or queue *name* once in the group of each of its findings."""
        groups = [self._group(finding, type_, of) for finding in findings]
        for group in {id(group): group for group in groups}.values():
            group.count += 1
            if len(group.examples) < EXAMPLES_MAX:
                group.examples.append(name)

    def groups(self) -> list[Group]:
        """All groups: problems first, and then by type."""
        levels = list(dict.fromkeys(LEVELS.values()))

        def rank(group: Group) -> tuple[int, str, int, str]:
            return levels.index(LEVELS[group.kind]), group.type, -group.count, group.text

        return sorted(self._groups.values(), key=rank)

    def _group(self, finding: Finding, type_: str, of: Subject) -> Group:
        kind, text = finding
        if len(text) > TEXT_CHARACTERS_MAX:
            text = f"{text[:TEXT_CHARACTERS_MAX]}…"
        key = kind, type_, of, _VALUE.sub("", text)
        if key not in self._groups and self._sizes[kind, type_] >= GROUPS_MAX:
            key, text = (kind, type_, of, ""), f"further findings, such as: {text}"
        if key not in self._groups:
            self._groups[key] = Group(kind, type_, of, text, finding.remedy)
            self._sizes[kind, type_] += 1
        return self._groups[key]
