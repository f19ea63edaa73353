"""Workload profiles, and the planted bugs that take too many seeds to find without a profile."""

from __future__ import annotations

import pytest

from quorate.chaos.simulation.bugs.catalogue import bugs
from quorate.chaos.simulation.campaign import seeds_until_caught
from quorate.chaos.simulation.plan import ORDINARY, draw
from quorate.chaos.simulation.profiles.catalogue import PROFILES

# Each bug must be found within `SEEDS_MAX` seeds of its workload profile. To test all bugs, run
# `quorate chaos bugs`.
PROFILED = (
    "apply-beyond-durable",
    "awaited-keys-prefetched",
    "bodies-not-verified",
    "commit-beyond-vouched",
    "commit-of-an-earlier-term",
    "corrections-are-time",
    "damage-is-cut",
    "full-disks-end-parents",
    "handled-moments-missed",
    "hidden-outages-lost",
    "no-stickiness",
    "one-step-backtracking",
    "others-pruned",
    "owners-dropped-by-hand",
    "owners-lost-in-snapshots",
    "owners-overruled",
    "parcels-of-another-term",
    "partial-corrections-caught-up",
    "partial-corrections-hide-outages",
    "past-dates-are-delays",
    "pauses-lost-in-snapshots",
    "read-back-is-durable",
    "read-without-a-round",
    "refusals-lost-in-snapshots",
    "refusals-not-counted",
    "set-backs-forgotten",
    "silence-for-ever",
    "sleep-not-counted",
    "slow-leader-stays",
    "slow-leaders-take-turns",
    "snapshot-commits-the-log",
    "statistics-lost-in-snapshots",
    "time-not-handed-over",
    "transfer-waits-for-disk",
    "workers-replace-limits",
    *(name for name, bug in bugs().items() if (bug.profile or "").endswith("archive")),
    *(name for name, bug in bugs().items() if (bug.profile or "").startswith("largest")),
    *(name for name, bug in bugs().items() if bug.profile in ("crowded", "flooded", "held")),
    *(name for name, bug in bugs().items() if bug.profile in ("corrupted", "erased", "audited")),
    *(name for name, bug in bugs().items() if bug.profile in ("small-quotas", "uploads")),
    *(name for name, bug in bugs().items() if bug.profile in ("debounced", "batches")),
    *(name for name, bug in bugs().items() if bug.profile in ("store", "full-store", "sagas")),
    *(name for name, bug in bugs().items() if bug.profile in ("snoozed", "streamed", "workflows")),
)
SEEDS_MAX = 20
# Few seeds expose these bugs, so the search starts at the seed given here. Changes to the Raft
# engine can change which seeds expose a bug.
FIRST_SEEDS = {"one-step-backtracking": 3_044}


@pytest.mark.parametrize("bug", PROFILED)
@pytest.mark.search
def test_a_planted_bug_is_caught_under_its_theme(bug: str) -> None:
    caught = seeds_until_caught(bug, first_seed=FIRST_SEEDS.get(bug, 0), seeds_max=SEEDS_MAX)

    assert caught["seeds"] is not None


def test_a_bug_is_looked_for_under_a_theme_that_exists() -> None:
    assert {bug.profile for bug in bugs().values()} <= {None, *PROFILES}


def test_every_theme_has_a_bug_that_is_looked_for_under_it() -> None:
    assert {bug.profile for bug in bugs().values()} >= set(PROFILES)


@pytest.mark.parametrize("profile", PROFILES)
def test_a_theme_shapes_the_plan(profile: str) -> None:
    plan = draw(7, profile=profile)

    assert plan.faults
    for field, choices in PROFILES[profile].shape.items():
        assert getattr(plan, field) in choices


def test_some_seeds_draw_a_theme_by_themselves() -> None:
    profiled = [seed for seed in range(100) if draw(seed) != draw(seed, profile=ORDINARY)]

    assert 5 <= len(profiled) <= 40


def test_too_few_nodes_for_a_theme_draw_an_ordinary_plan() -> None:
    plans = [draw(seed, nodes=1) for seed in range(50)]

    assert plans == [draw(seed, nodes=1, profile=ORDINARY) for seed in range(50)]
