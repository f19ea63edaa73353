"""Generates workflows: the options of their tasks, and what their handlers do.

A task's payload is the seed of its program, so every worker replays the same one.
"""

from __future__ import annotations

from typing import Any, Literal, NamedTuple

from quorate.base.values.new_task import LEFT_OUT_BITS, Backoff, NewTask, Notify, Policy
from quorate.chaos.simulation.clients.clients import DEMANDS, QUEUES, TENANTS, Client
from quorate.chaos.simulation.clients.padding import label_of
from quorate.chaos.simulation.hosts.clock import Rng, seeded_rng

WORKFLOW, DELIVERY = "workflow", "delivery"  # Task types.
SIGNALS = ("go", "go", "stop")
DEPTH_MAX = 2  # A task with this many ancestors has no children.

_SAGA, _TREE = 1, 2  # The families of programs, besides the ordinary one.

Kind = Literal["function", "sleep", "date", "child", "signal"]
_MIXED: tuple[Kind, ...] = ("function", "sleep", "date", "child", "child")


class Wait(NamedTuple):
    """Steps that start together. The handler waits for all of them, or for the first."""

    kinds: tuple[Kind, ...]
    is_race: bool = False
    signal: str = SIGNALS[0]


_OF_SAGAS = (
    Wait(("function",)),
    Wait(("function", "function")),
    Wait(("function", "function", "sleep")),
    Wait(("function", "sleep"), is_race=True),
)
_OF_TREES = (
    Wait(("child",)),
    *[Wait(("child", "child"))] * 3,
    Wait(("child", "function")),
    Wait(("child", "sleep"), is_race=True),
)


class Program(NamedTuple):
    """What the handler of one task does."""

    depth: int
    waits: tuple[Wait, ...]
    compensation: tuple[Wait, ...]  # Runs after a failed step or a cancellation.
    restarts: int
    is_deadly: bool  # Whether it kills its worker whenever it has added steps.
    emits: bool  # Whether it has output, from its functions and between its waits.
    forwards: bool = False  # Whether its children's output is a part of its own.
    # These two apply from version 3 of replays on.
    has_patch: bool = False
    only_cleans_up: bool = False  # Whether the steps of its compensation undo nothing.
    shields: bool = False  # Whether no cancel reaches its last wait. It applies from version 4 on.


def program_of(payload: bytes) -> Program:
    """The program of the task that `new_workflow` has given this *payload*."""
    depth, seed, family = map(int, label_of(payload).split())
    rng = seeded_rng(seed, "third replay")
    program = _program(seeded_rng(seed, "program"), depth, family)
    has_patch, only_cleans_up, shields = (rng.random() < share for share in (0.3, 0.3, 0.15))
    return program._replace(has_patch=has_patch, only_cleans_up=only_cleans_up, shields=shields)


def _program(rng: Rng, depth: int, family: int) -> Program:
    if family == _TREE:
        is_leaf = depth == DEPTH_MAX or rng.random() < 0.6 * depth
        stages = (_OF_SAGAS[0], _OF_SAGAS[1]) if is_leaf else (rng.choice(_OF_TREES),)
        compensates = rng.random() < (0.4 if is_leaf else 0.1)
        undoing = _OF_SAGAS[:1] if compensates else ()
        emits, forwards = rng.random() < 0.4, rng.random() < 0.7
        return Program(
            depth, stages, undoing, restarts=0, is_deadly=False, emits=emits, forwards=forwards
        )
    if family == _SAGA:
        waits = tuple(rng.choices(_OF_SAGAS, k=3))
        is_deadly, emits = rng.random() < 0.1, rng.random() < 0.3
        return Program(depth, waits[:2], waits[2:], restarts=0, is_deadly=is_deadly, emits=emits)
    return Program(
        depth,
        tuple(_wait(rng, depth) for _ in range(rng.randint(1, 3) - (1 if depth else 0))),
        tuple(_wait(rng, depth + 1) for _ in range(rng.choice((0, 1, 1, 2)))),
        restarts=rng.choice((0, 0, 0, 1, 2)),
        is_deadly=rng.random() < 0.08,
        emits=rng.random() < 0.5,
        forwards=rng.random() < 0.7,
    )


def _wait(rng: Rng, depth: int) -> Wait:
    kinds = [kind for kind in _MIXED if kind != "child" or depth < DEPTH_MAX]
    several, signal = tuple(rng.choices(kinds, k=rng.randint(2, 3))), rng.choice(SIGNALS)
    waits = {  # With their weights.
        Wait(("function",)): 3,
        Wait((rng.choice(kinds[1:]),)): 3,
        Wait(several): 3,
        Wait(several, is_race=True): 2,
        Wait(("signal", "sleep"), is_race=True, signal=signal): 2,  # A signal with a timeout.
        Wait(("signal",), signal=signal): 0 if depth else 1,
    }
    return rng.choices([*waits], [*waits.values()])[0]


def new_workflow(
    client: Client, task_id: str, *, depth: int, seed: int | None = None, **options: Any
) -> NewTask:
    """A task with a random program and random options, besides the given *options*."""
    rng = client.rng
    seed = rng.getrandbits(32) if seed is None else seed
    has_sagas, has_trees = client.plan.knobs["has_sagas"], client.plan.knobs["has_trees"]
    family = has_sagas + has_trees  # 0, `_SAGA` or `_TREE`: plans with trees also have sagas.
    payload = client.body(f"{depth} {seed} {family}")
    if has_sagas:  # Few options, so that most of them run.
        max_attempts = 1 if has_trees else rng.randint(1, 3)
        policy = Policy(max_attempts, Backoff(initial_ms=200), timeout_ms=rng.choice((None, 400)))
        place: dict[str, Any] = {"queue": QUEUES[0]}
        if depth and client.plan.knobs["has_mending"]:
            place = {"queue": rng.choice(QUEUES), "tenant": rng.choice(TENANTS)}
        return NewTask.of(task_id, WORKFLOW, payload, "text/plain", policy=policy, **place)
    new = NewTask.of(
        task_id,
        WORKFLOW,
        payload,
        "text/plain",
        queue=rng.choice(QUEUES),
        priority=rng.choice((8, 9, 9)),  # Otherwise a backlog of other tasks would hold it up.
        delay_ms=rng.choice((0, 0, 0, 0, 800)),
        policy=Policy(
            max_attempts=rng.choice((1, 2)),
            backoff=Backoff(initial_ms=200),
            timeout_ms=rng.choice((None, None, 700)),
            ttl_ms=rng.choice((None, None, None, 100, 1_500)),
            retention_ms=rng.choice((1, 1_000, *[Policy().retention_ms] * 3)),
        ),
        tenant=rng.choice((None, None, *TENANTS)),
        key=rng.choice((*[None] * 7, "a", "w", "w")),
        notify=rng.choice((None, None, Notify(DELIVERY), Notify(DELIVERY, ("failed",)))),
        **options,
    )
    if depth and new.spec.policy.retention_ms == Policy().retention_ms:
        return new._replace(spec=new.spec._replace(left_out=LEFT_OUT_BITS["retention_ms"]))
    return new


def some_limits(rng: Rng) -> tuple[tuple[str, int], ...]:
    """The units of limits that a workflow needs. Most need none."""
    return rng.choice(((), (), (), *DEMANDS))
