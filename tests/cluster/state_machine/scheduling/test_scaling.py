"""The cases of `benchmarks/scaling.py` at small sizes, counted in steps instead of time."""

import gc

import pytest

from benchmarks.machine_parts.fleets import CASES, Fleet
from tests.steps import counting_steps


@pytest.fixture(autouse=True)
def _restore_garbage_collection():
    """A fleet takes over the garbage collector, as a node does."""
    was_collecting = gc.isenabled()
    yield
    gc.unfreeze()
    if was_collecting:
        gc.enable()


def steps_of_a_task(case, size):
    fleet = Fleet(case, size)
    fleet.turn()
    with counting_steps() as steps:
        tasks = sum(fleet.turn() for _ in range(5))
    return steps.total / tasks


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "size"),
    [
        ("hosts_of_tenants", 25),
        ("hosts_uneven_tenants", 50),
        ("tags_of_tenants", 20),
        ("tags_of_tenants_shared_limit", 20),
        pytest.param("tags_of_tenants_queue_limit", 20, marks=pytest.mark.long),
        pytest.param("tags_of_tenants_tenant_limit", 20, marks=pytest.mark.long),
        pytest.param("required_tags_shared_limit", 20, marks=pytest.mark.long),
        ("required_tags_weights", 20),
        pytest.param("required_tags_queue_limit", 20, marks=pytest.mark.long),
        ("own_queues_shared_rate", 20),
        ("own_tags_served_queues", 6),
    ],
)
def test_a_task_takes_hardly_more_steps_at_ten_times_the_size(name, size):
    assert steps_of_a_task(CASES[name], 10 * size) < 1.25 * steps_of_a_task(CASES[name], size)
