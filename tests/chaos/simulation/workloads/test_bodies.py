"""Large bodies survive faults, and the simulation notices if one of their rules is removed."""

from dataclasses import replace

import pytest

from quorate.chaos.simulation.faults.fault import Fault
from quorate.chaos.simulation.plan import ALL_FEATURES_FROM, ORDINARY, draw
from quorate.chaos.simulation.runner import Verdict, simulate
from tests.workloads.bodies import invariants as bodies

ALONE = draw(0, profile="bodies").changed(
    nodes=1,
    seconds=2.5,
    faults=(),
    emitters=1,
    workflow_users=0,
    stewards=0,
    is_upgraded=False,
    pause_seconds=0.1,
    payload_bytes=3_000,
    body_bytes=3_000,
    pack_bytes=10_000,
    body_cache_bytes=5_000,
    snapshot_bytes=20_000,
    tail_entries=1,
    erase_seconds=6.0,
)
DAMAGED = replace(
    ALONE,
    nodes=3,
    seconds=3.5,
    pause_seconds=0.2,
    pack_bytes=3_000,
    faults=(Fault(2.5, "add_member"), Fault(3.4, "damage_packs", ("node3", "lose", 1.0))),
)
FULL = replace(ALONE, faults=(Fault(1.0, "refuse_packs", ("node1",)),))


def test_a_new_member_and_a_node_that_lost_its_packs_get_all_bodies():
    report = simulate(DAMAGED)

    assert report.verdict is Verdict.HELD, report.violations
    wanted = {"packs damaged", "snapshots installed", "backups", "dead bodies"}
    assert wanted <= {name for name, count in report.counters.items() if count}


@pytest.mark.long
@pytest.mark.parametrize(
    ("plan", "bug", "rule"),
    [
        (ALONE, None, None),
        (ALONE, "bodies-cut-short", bodies.READ),
        (ALONE, "entries-read-bodies", bodies.NOT_READ),
        (ALONE, "unwritten-bodies-left-out", bodies.DURABLE),
        (ALONE, "new-bodies-collected", bodies.DURABLE),
        (ALONE, "backups-without-packs", bodies.BACKED_UP),
        (replace(ALONE, seconds=6.0, seed=5), "copied-bodies-collected", bodies.BACKED_UP),
        (ALONE, "dead-packs-kept", bodies.ERASED),
        (ALONE, "idle-nodes-erase-nothing", bodies.ERASED),
        (ALONE, "packs-never-written", bodies.BOUNDED),
        (ALONE, "cache-without-limit", bodies.BOUNDED),
        (FULL, None, None),
        (FULL, "bodies-released-early", bodies.DURABLE),
        (DAMAGED, "bodies-not-fetched", bodies.DURABLE),
        (DAMAGED, "packs-not-repaired", bodies.REPAIRED),
    ],
)
def test_a_short_run_breaks_the_rule_that_a_bug_removes(plan, bug, rule):
    violations = simulate(plan, bug=bug).violations

    assert next((each.rule for each in violations), None) == rule, violations


def test_only_high_seeds_draw_large_bodies_by_themselves():
    seeds = range(ALL_FEATURES_FROM - 50, ALL_FEATURES_FROM + 50)

    drawn = [seed for seed in seeds if draw(seed, profile=ORDINARY).body_bytes]

    assert len(drawn) >= 10
    assert min(drawn) >= ALL_FEATURES_FROM


@pytest.mark.long
def test_erased_tenants_leave_the_state_and_the_disks():
    report = simulate(draw(6, profile="erased"))

    assert (report.verdict, report.violations) == ("held", ())
