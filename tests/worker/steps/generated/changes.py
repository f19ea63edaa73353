"""Random workflows that break the rules of replays, or whose code changes while they run.

They query the world between steps, their steps change their data, and a deployment adds, renames or
removes a step. The judge reads the same tree as the writer, and knows nothing of replays.
"""

from __future__ import annotations

import asyncio
import itertools
import random
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field

from quorate import Context, GiveUp, TaskEnded, task
from tests.worker.steps.generated.statements import under

EDITS = ("none", "add", "rename", "remove")


@dataclass(frozen=True)
class Node:
    kind: str
    label: str
    blocks: tuple[tuple[Node, ...], ...] = ()


@dataclass
class Program:
    seed: int
    body: tuple[Node, ...]
    edit: str
    edited: str  # The label of the step that the deployment adds, renames or removes.
    has_remedy: bool  # Whether the new code has the patch or the entry that the manual asks for.
    deployed_in: int  # The first run with the new code.
    has_queries: bool

    @property
    def is_right(self):
        return not self.has_queries and (self.edit == "none" or self.has_remedy)


def generate(seed):
    dice, numbers, steps = random.Random(seed), itertools.count(1), []
    has_queries = dice.random() < 0.4
    simple = ["step", "step", "append", "update", "lose", "sleep", "signal"]
    simple += ["pass", "return"] * has_queries
    nested = ["loop", "gather", *["if", "if"] * has_queries]

    def block(depth, *, may_return):
        nodes = []
        for _ in range(dice.randint(1, 3 if depth else 5)):
            kind = dice.choice(simple + nested * (depth < 2))
            kind = "step" if kind == "return" and not may_return else kind
            label, count = f"{kind}{next(numbers)}", {"loop": 1, "gather": 2, "if": 2}.get(kind, 0)
            inner = may_return and kind != "gather"
            blocks = tuple(block(depth + 1, may_return=inner) for _ in range(count))
            nodes.append(Node(kind, label, blocks))
            steps.extend([label] * (kind in ("step", "append", "update", "lose")))
        return tuple(nodes)

    body = block(0, may_return=True)
    edit = dice.choice(EDITS) if steps else "none"
    edited = "" if edit == "none" else dice.choice(steps)
    return Program(seed, body, edit, edited, dice.random() < 0.5, dice.randint(2, 6), has_queries)


# The writer.


def source(program, *, is_new):
    body = ["items, row = [], {}", *_lines(program.body, program, is_new), "return [items, row]"]
    return "\n".join(under("async def handler(context, world):", body))


def _lines(nodes, program, is_new):
    return [line for node in nodes for line in _statement(node, program, is_new)] or ["pass"]


def _statement(node, program, is_new):
    label, blocks = node.label, [_lines(each, program, is_new) for each in node.blocks]
    edit = program.edit if label == program.edited else "none"
    if (edit, is_new) in (("add", False), ("remove", True)):
        return []
    name = f"{label} renamed" if edit == "rename" and is_new else label
    lines = {
        "step": [f"await context.step({name!r}, world.work, context, {label!r}, items, row)"],
        "pass": [f"await context.step({name!r}, world.work, context, {label!r}, world.ask())"],
        "append": [f"await context.step({name!r}, world.append, context, {label!r}, items)"],
        "update": [f"await context.step({name!r}, lambda: world.update(context, {label!r}, row))"],
        "lose": [f"await context.step({name!r}, world.lose_answer, context, {label!r})"],
        "sleep": [f"await context.sleep({name!r}, 0)"],
        "signal": [f"await context.signal({name!r})"],
        "return": ["if world.ask():", "    return [items, row]"],
    }.get(node.kind)
    if node.kind == "loop":
        lines = under("for _ in range(2):", blocks[0])
    elif node.kind == "if":
        lines = [*under("if world.ask():", blocks[0]), *under("else:", blocks[1])]
    elif node.kind == "gather":
        lines = [*under(f"async def {label}a():", blocks[0])]
        lines += under(f"async def {label}b():", blocks[1])
        lines.append(f"await asyncio.gather({label}a(), {label}b())")
    is_patched = edit == "add" and program.has_remedy
    return under("if await context.patched('added'):", lines) if is_patched else lines


class World:
    """It honours idempotency keys. Its answers to queries may change with each run."""

    def __init__(self, seed):
        self.effects = {}
        self._dice = random.Random(seed)
        self._answer = False
        self._answered = set()

    def begin_run(self):
        self._answer ^= self._dice.random() < 0.3

    def ask(self):
        return self._answer

    def work(self, context, label, *values):
        self.effects.setdefault(context.step_key, f"{label} {values}")

    def append(self, context, label, items):
        self.work(context, label, items)
        items.append(label)

    def update(self, context, label, row):
        self.work(context, label, row)
        row[label] = 1

    def lose_answer(self, context, label):
        self.work(context, label)
        if label not in self._answered:
            self._answered.add(label)
            raise GiveUp("the answer is lost")


@dataclass
class Trial:
    program: Program
    world: World = field(init=False)

    def __post_init__(self):
        self.world = World(self.program.seed)
        self.handler = task(f"changes.{self.program.seed}")(self._run)

    async def _run(self, context: Context) -> list:
        program, names = self.program, {"asyncio": asyncio}
        is_new = context.deliveries >= program.deployed_in
        if is_new and program.has_remedy and program.edit in ("rename", "remove"):
            today = f"{program.edited} renamed" if program.edit == "rename" else None
            self.handler.renamed_steps = {program.edited: today}
        self.world.begin_run()
        exec(source(program, is_new=is_new), names)  # noqa: S102
        return await names["handler"](context, self.world)

    def signals(self, nodes=None, times=1):
        for node in self.program.body if nodes is None else nodes:
            yield from [node.label] * times * (node.kind == "signal")
            for block in node.blocks:
                yield from self.signals(block, times * (2 if node.kind == "loop" else 1))


def _send_signals(trial, handle):
    """A failed task takes none, so call this again after a resume."""
    with suppress(TaskEnded):
        for number, name in enumerate(trial.signals()):
            handle.signal(name, id=str(number))


def run(cluster, seeds):
    """Run the programs, and resume those that have lost an answer. Yields each with its task."""
    trials = [Trial(generate(seed)) for seed in seeds]
    cluster.serve(*(each.handler for each in trials), slots=len(trials), replay=True)
    handles = [each.handler.submit() for each in trials]
    for trial, handle in zip(trials, handles, strict=True):
        _send_signals(trial, handle)
    for trial, handle in zip(trials, handles, strict=True):
        before = None
        while (ended := handle.ended(timeout=60))["status"] == "failed":
            if "the answer is lost" not in ended["error"]:
                break
            # A plain resume keeps a failure after which another branch has added a step.
            failed = [step["name"] for step in handle.steps() if step["status"] == "failed"]
            handle.resume(from_step=failed[0] if ended["error"] == before else None)
            before = ended["error"]
            _send_signals(trial, handle)
        yield trial, ended


# The judge.

_VALUES = {"step": ["([], {})"], "append": ["([],)"], "update": ["({},)"], "lose": ["()"]}
_VALUES["pass"] = ["(False,)", "(True,)"]


def _outcomes(nodes, left_out):
    """The effects that the code can have in a single run, and whether it has returned by then."""
    outcomes = {((), False)}
    for node in (each for each in nodes if each.label != left_out):
        blocks = [_outcomes(each, left_out) for each in node.blocks]
        if node.kind == "if":
            own = blocks[0] | blocks[1]
        elif blocks:
            own = _joined(blocks[0], blocks[-1])
        elif node.kind in _VALUES:
            own = {((f"{node.label} {values}",), False) for values in _VALUES[node.kind]}
        else:
            own = {((), False), ((), node.kind == "return")}
        outcomes = _joined(outcomes, own)
    return outcomes


def _joined(first, second):
    return {each for each in first if each[1]} | {
        (tuple(sorted(before + after)), has_returned)
        for before, is_over in first
        if not is_over
        for after, has_returned in second
    }


def violation(trial, ended):
    """How the workflow has differed from all that its old or new code can do in a single run."""
    program, effects = trial.program, Counter(trial.world.effects.values())
    possible = _outcomes(program.body, "")
    if program.edit in ("add", "remove"):
        possible |= _outcomes(program.body, program.edited)
    if program.edit == "remove" and program.has_remedy:  # A loop may have had it in some turns.
        effects = Counter(e for e in effects.elements() if not e.startswith(f"{program.edited} "))
    if ended["status"] == "completed":
        is_possible = any(effects == Counter(each) for each, _ in possible)
        return None if is_possible and ended["result"] == [[], {}] else "has completed wrongly"
    if program.is_right or "steps_changed" not in ended["error"]:
        return "has failed"
    return None if any(effects <= Counter(each) for each, _ in possible) else "has stopped too late"
