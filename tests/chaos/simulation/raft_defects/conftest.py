"""Scenarios in which stock pysyncobj fails. The D numbers are those of docs/internals/raft.md.

A scenario ends with `Stage.verify`: no acknowledged write is lost or applied twice, every proposal
has ended, each term has one leader, and all nodes agree.
"""

from collections.abc import Callable, Iterator

import pytest

from tests.chaos.simulation.stage import Stage

MakeStage = Callable[..., Stage]


@pytest.fixture
def make_stage() -> Iterator[MakeStage]:
    """A factory for simulated clusters. Their processes are stopped after the test."""
    made: list[Stage] = []

    def make(seed: int = 1, **options: object) -> Stage:
        made.append(Stage(seed, **options))
        return made[-1]

    yield make
    for stage in made:
        stage.close()


@pytest.fixture
def stage(make_stage: MakeStage) -> Stage:
    """Three nodes."""
    return make_stage()
