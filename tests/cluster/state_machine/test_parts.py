"""A part is declared once, and everything that concerns the whole state then includes it."""

from dataclasses import replace

import pytest

from quorate.cluster.state_machine import machine
from quorate.cluster.state_machine.all_parts import PARTS
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.new_cluster import leap
from quorate.cluster.state_machine.parts import Clock, Part, Parts, Section, Timer, batches
from quorate.cluster.state_machine.tasks.commands import Cancel
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.copying import copy_of

KEPT_MS = 1_000


class Ended:
    """The records of an example: the tasks that have just ended, and until when each is kept."""

    def __init__(self):
        self.until_ms = {}


def task_ended(state, task):
    state.of(Ended).until_ms[task.id] = state.now.wall_ms + KEPT_MS


def next_ms(state):
    return next(iter(state.of(Ended).until_ms.values()), None)


def run_due(state):
    until_ms = state.of(Ended).until_ms
    if not until_ms or next_ms(state) > state.now.wall_ms:
        return False
    del until_ms[next(iter(until_ms))]
    return True


def dump(state):
    return batches(state.of(Ended).until_ms.items())


def load(loading, *rows):
    loading.state.of(Ended).until_ms.update(rows)


ENDED = Part(
    records=Ended,
    sections=(Section("ended", dump, load),),
    free=None,
    timers=(Timer(Clock.WALL, next_ms, run_due),),
    task_ended=task_ended,
    new_cluster=lambda state: state.of(Ended).until_ms.clear(),
)


@pytest.fixture
def driver(monkeypatch):
    """A state machine with the example part, in which the task `a` has just ended."""
    monkeypatch.setattr(machine, "PARTS", Parts(*PARTS, ENDED))
    driver = Driver()
    driver.submit("a")
    driver.do(Cancel("a"))
    return driver


def test_a_new_part_is_in_snapshots(driver):
    copy = copy_of(driver.machine)

    assert copy.state.of(Ended).until_ms == {"a": driver.wall_ms + KEPT_MS}


def test_the_timer_of_a_new_part_runs_at_its_deadline(driver):
    driver.after(driver.machine.next_deadline().wall_ms - driver.wall_ms)

    assert driver.machine.state.of(Ended).until_ms == {}


def test_a_new_part_is_freed(driver):
    state = driver.machine.state

    list(driver.machine.become(StateMachine()))

    assert state.records == {}


def test_a_new_part_learns_of_a_new_cluster(driver):
    leap(driver.machine, log_index=driver.index, wall_ms=driver.wall_ms)

    assert driver.machine.state.of(Ended).until_ms == {}


@pytest.mark.parametrize("left_out", ["records", "sections", "free"])
def test_a_part_that_leaves_out_a_decision_cannot_be_declared(left_out):
    given = {"records": None, "sections": (), "free": None}
    del given[left_out]

    with pytest.raises(TypeError, match=left_out):
        Part(**given)


def test_records_without_a_dump_cannot_be_declared():
    with pytest.raises(ValueError, match="no section of a snapshot stores Ended"):
        replace(ENDED, sections=())


def test_a_section_without_a_dump_cannot_be_declared():
    with pytest.raises(TypeError, match="dump"):
        Section("ended", load=load)


def test_two_sections_cannot_have_one_name():
    with pytest.raises(ValueError, match="the names of sections must differ"):
        Parts(*PARTS, replace(ENDED, sections=(Section("tasks", dump, load),)))
