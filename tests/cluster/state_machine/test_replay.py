"""Replaying a log always gives the same bytes, from any snapshot and with any hash seed."""

import gc
import json
import os
import random
import subprocess
import sys
import tracemalloc
from inspect import isfunction
from pathlib import Path

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from hypothesis.stateful import rule

from quorate.base import compiled
from quorate.base.values.constants import EVENT_KINDS
from quorate.cluster.state_machine import timers
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.snapshot.writer import dump
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.replaying import ENTRIES, SEED, outcome, replay, step
from tests.cluster.state_machine.test_stateful import HEARTBEAT_MS, LEASE_MS, STEPS, Clients
from tests.cluster.state_machine.workload import entries

EXAMPLES = int(os.environ.get("QUORATE_TEST_EXAMPLES", "30"))
ROOT = Path(__file__).parents[3]


@pytest.fixture(scope="module")
def log():
    return list(entries(random.Random(SEED), ENTRIES))


@pytest.fixture(scope="module")
def replayed(log):
    return replay(log)


def replay_elsewhere():
    """Generate and replay the log in a process with another hash seed, always interpreted."""
    done = subprocess.run(
        [sys.executable, "-m", "tests.cluster.state_machine.replaying"],
        cwd=ROOT,
        env={**os.environ, "PYTHONHASHSEED": "1", compiled.INTERPRETED: "1"},
        capture_output=True,
        text=True,
        check=True,
    )
    return json.loads(done.stdout)


@pytest.mark.slow
def test_the_same_log_gives_the_same_bytes_elsewhere(replayed):
    assert replay_elsewhere() == replayed


@pytest.mark.slow
@pytest.mark.skipif(isfunction(StateMachine.apply_entry), reason="only compiled code can leak")
def test_a_replay_leaves_no_bytes_behind(log):
    def traced():
        machine = StateMachine()
        for index, raw in enumerate(log, start=1):
            step(machine, raw, index)
        list(machine.become(StateMachine()))
        del machine
        gc.collect()
        # Python's cache of attributes holds a bounded number of the names that `getattr` was given.
        getattr(sys, "_clear_internal_caches", sys._clear_type_cache)()
        traces = tracemalloc.take_snapshot().traces
        sizes = [
            each.size for each in traces if each.traceback[0].filename.endswith("replaying.py")
        ]
        return sum(size % 4 > 0 for size in sizes)  # Only texts and bytes have such sizes.

    tracemalloc.start()
    try:
        first, second = traced(), traced()
    finally:
        tracemalloc.stop()

    assert second == first


@pytest.mark.slow
def test_the_log_meets_every_command(replayed):
    assert replayed["ops"].keys() == {command_type.op for command_type in COMMANDS}


@pytest.mark.slow
def test_the_log_meets_every_kind_of_event(replayed):
    rare = {"worker_held_back", "worker_readmitted"}  # `scheduling/test_rule.py` meets these.

    assert replayed["kinds"].keys() | rare == set(EVENT_KINDS)


@pytest.mark.slow
def test_the_log_fills_the_memory(replayed):
    assert replayed["evicted"] > 0


@pytest.mark.slow
@settings(max_examples=max(1, EXAMPLES // 10), deadline=None)
@given(seed=st.integers(0, 2**32), units=st.sampled_from([1, 2, 5, 1_000]))
@example(seed=2568, units=2)  # A rate limit unblocks a queue partition that has no tasks.
@example(seed=294, units=1)  # A schedule gains an unfinished task while a queued run is due.
def test_a_copy_taken_after_any_entry_goes_on_as_the_machine_does(seed, units):
    with pytest.MonkeyPatch.context() as patch:
        # A low limit leaves much work for the next entry.
        patch.setattr(timers, "UNITS_MAX", units)
        log = list(entries(random.Random(seed), 40))
        machine = StateMachine()
        copies = [copy_of(machine)]
        for index, raw in enumerate(log, start=1):
            done = outcome(machine, raw, index)
            assert [outcome(copy, raw, index) for copy in copies] == [done] * len(copies)
            copies.append(copy_of(machine))

        end = list(dump(machine))
        assert [list(dump(copy)) for copy in copies] == [end] * len(copies)


@pytest.mark.slow
def test_a_copy_goes_on_through_a_long_history(log):
    machine = StateMachine()
    copies = []
    for index, raw in enumerate(log, start=1):
        done = outcome(machine, raw, index)
        assert [outcome(copy, raw, index) for copy in copies] == [done] * len(copies)
        if index % 75 == 0:
            copies.append(copy_of(machine))


class Copies(Clients):
    """The same clients, with a state machine that is sometimes replaced by its newest copy."""

    def __init__(self):
        super().__init__()
        self.copy = StateMachine(lease_ms=LEASE_MS, heartbeat_ms=HEARTBEAT_MS)

    def do(self, *commands):
        applied = super().do(*commands)
        assert self.copy.apply_entry(commands, **self.moment()) == applied
        return applied

    @rule()
    def dump(self):
        self.copy = copy_of(self.machine)

    def teardown(self):
        assert list(dump(self.copy)) == list(dump(self.machine))


TestCopies = Copies.TestCase
TestCopies.pytestmark = [pytest.mark.slow]
TestCopies.settings = settings(
    max_examples=max(1, EXAMPLES // 4), stateful_step_count=STEPS, deadline=None
)
