"""Planted bugs in what a full cluster does with dead letters and their children."""

from __future__ import annotations

from contextlib import ExitStack
from functools import partial
from typing import Any

from quorate.chaos.simulation.bugs import patching
from quorate.chaos.simulation.bugs.patching import constant, replace, wrap
from quorate.cluster.state_machine.memory import disk_quota, quota
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows import kept_children

planted = partial(patching.planted, profile="dead-letters")


@planted("dead-letters-evicted", removes="a dead letter is never evicted")
def _dead_letters_evicted(stack: ExitStack) -> None:
    _evict_also(stack, lambda state: state.tables.dead.first())


@planted("kept-children-evicted", removes="the child of a dead letter is never evicted")
def _kept_children_evicted(stack: ExitStack) -> None:
    _evict_also(stack, lambda state: state.protected.kept_tasks.first)


@planted("late-children-expire", removes="an archived parent keeps a child that ends later")
def _late_children_expire(stack: ExitStack) -> None:
    def answer(original: Any, state: State, _parent: Any, *ids: str) -> None:
        original(state, None, *ids)

    wrap(stack, kept_children, "_answer_child", answer)


@planted("dead-letters-not-counted", removes="dead letters count towards refusing new tasks")
def _dead_letters_not_counted(stack: ExitStack) -> None:
    replace(stack, disk_quota, "protected", constant(0))


@planted("dead-letters-stop-steps", removes="dead letters count towards no other threshold")
def _dead_letters_stop_steps(stack: ExitStack) -> None:
    def refuse(original: Any, state: State, memory: int, stored: int, *rest: Any) -> Any:
        return original(state, memory, stored + disk_quota.protected(state), *rest)

    wrap(stack, disk_quota, "refuse", refuse)


def _evict_also(stack: ExitStack, choose: Any) -> None:
    def next_evicted(original: Any, state: State) -> Any:
        return (choose(state) if quota.is_disk_short(state) else None) or original(state)

    wrap(stack, quota, "next_evicted", next_evicted)
