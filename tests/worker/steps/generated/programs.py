"""Writes the source of a random workflow. The same seed and kinds give the same program.

It runs nothing. A program reports to `run`, a `Probe`. Each wait has a *label* that is unique in
the workflow and its children, whereas the names of steps repeat in loops, as in real handlers.
"""

from __future__ import annotations

import random
from dataclasses import dataclass

from tests.worker.steps.generated.statements import CONCURRENT, NESTED, SIMPLE, Scope, under
from tests.worker.steps.generated.trees import ASYNC_ONLY, OF_TREES, TreeWriter

SHUFFLES = ("shuffle", "shuffle_by_inputs")  # Each is a whole program.
BY_FILTER = "by_filter"  # No statement: the user also selects the workflow by its tenant.
KINDS = frozenset(
    {*SIMPLE, *NESTED, *CONCURRENT, *OF_TREES, *ASYNC_ONLY, *SHUFFLES, "restart", BY_FILTER}
)
# Without these, timing has no influence on which effects a program has.
_RACING = frozenset({*CONCURRENT, "exit_stack", "outlasted", "race", "first", "deadline"})
_UNSTEADY = _RACING | {"choice", "own_error"}


@dataclass(frozen=True)
class Program:
    seed: int
    style: str  # "async", "plain", or one of `SHUFFLES`.
    sources: dict[str, str]  # By version: "patched", and with patches also "old" and "removed".
    kinds: frozenset[str]  # Those of its statements.

    @property
    def source(self):
        return self.sources["patched"]

    @property
    def is_steady(self):
        return self.style not in SHUFFLES and not self.kinds & _UNSTEADY


def generate(seed, kinds=KINDS):
    style, source, used = _write(seed, kinds, "patched")
    others = ("old", "removed") if "patch" in used else ()
    sources = {"patched": source} | {each: _write(seed, kinds, each)[1] for each in others}
    return Program(seed, style, sources, used)


def _write(seed, kinds, version):
    dice = random.Random(seed)
    shuffles = [each for each in SHUFFLES if each in kinds]
    if shuffles and (dice.random() < 0.04 or len(shuffles) == len(kinds)):
        style = dice.choice(shuffles)
    else:
        style = "plain" if dice.random() < 0.15 else "async"
    writer = TreeWriter(dice, _chosen(dice, kinds), version, is_async=style != "plain")
    body = writer.shuffle(Scope()) if style in SHUFFLES else writer.body()
    head = f"{'async ' * writer.is_async}def handler(context, run, items):"
    return style, "\n".join([*writer.pieces, *under(head, body)]), frozenset(writer.used)


def _chosen(dice, kinds):
    """The kinds for one program. A crash and an error of its own would share the attempts."""
    if {"patch", "own_error"} <= kinds:
        kinds -= {dice.choice(["patch", "own_error"])}
    return kinds - _UNSTEADY if "piece" in kinds and dice.random() < 0.15 else kinds
