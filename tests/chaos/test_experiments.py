"""Every experiment passes on local processes, and fails with `--break`."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest

from quorate.chaos.checkers.verdicts import Status
from quorate.chaos.experiments import SHEETS
from quorate.chaos.lab.bug_injection import LESSONS
from quorate.chaos.lab.history import longest_outage
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.runner import LOCAL, ClusterSite, Outcome, run
from quorate.chaos.report import page
from quorate.chaos.report.record import of_experiment
from quorate.chaos.simulation.bugs.catalogue import bugs
from tests.chaos.explanations import explain

TRIES = 3  # An inconclusive run is repeated, because the host may have been too busy.


async def concluded(
    name: str, place: ClusterSite, *, is_broken: bool, is_paced: bool = False
) -> Outcome:
    """The first run with a conclusive verdict. If there is none, the last run."""
    for _ in range(TRIES):
        outcome = await run(
            SHEETS[name], lambda _told: None, is_broken=is_broken, is_paced=is_paced, place=place
        )
        if outcome.status is not Status.INCONCLUSIVE:
            break
    return outcome


# The experiments that are left out here run in the tests below, which check more of them.
@pytest.mark.faults
@pytest.mark.parametrize("name", sorted(SHEETS.keys() - {"network-partition", "zombie-worker"}))
async def test_an_experiment_holds(name: str, free_port: int) -> None:
    outcome = await concluded(name, ClusterSite(LOCAL, free_port, free_port), is_broken=False)

    assert outcome.status is Status.HELD, explain(outcome, outcome.sheet.promises)


@pytest.mark.faults
@pytest.mark.parametrize("name", sorted(SHEETS.keys() - {"two-clusters"}))
async def test_what_is_said_to_break_an_experiment_does(name: str, free_port: int) -> None:
    outcome = await concluded(name, ClusterSite(LOCAL, free_port, free_port), is_broken=True)

    assert outcome.status is Status.BROKEN, explain(outcome, outcome.sheet.promises)


@pytest.mark.faults
async def test_the_limit_for_an_election_grows_with_the_teaching_pace(free_port: int) -> None:
    place = ClusterSite(LOCAL, free_port, free_port)
    outcome = await concluded("network-partition", place, is_broken=False, is_paced=True)

    assert outcome.status is Status.HELD, explain(outcome, outcome.sheet.promises)


@pytest.mark.faults
async def test_the_zombie_worker_shows_why_its_result_was_refused(free_port: int) -> None:
    place = ClusterSite(LOCAL, free_port, free_port)
    outcome = await concluded("zombie-worker", place, is_broken=False)

    assert outcome.status is Status.HELD, explain(outcome, outcome.sheet.promises)
    assert "was superseded by lease" in outcome.expectations[-1].observed


def test_every_sheet_asks_explains_and_can_be_broken() -> None:
    for sheet in SHEETS.values():
        assert sheet.question.endswith("?")
        assert sheet.prediction.endswith("?")
        assert sheet.explanation.endswith(".")
        assert sheet.why_broken.endswith(".")
        assert sheet.broken != sheet.setting


def test_every_bug_that_a_sheet_asks_for_can_be_planted() -> None:
    settings = [each for sheet in SHEETS.values() for each in (sheet.setting, sheet.broken)]
    wanted = {bug for setting in settings if setting.bug for bug in setting.bug.split(",")}

    assert wanted
    assert wanted <= {*LESSONS, *bugs()}
    assert all(bugs().get(name, bug).patch is bug.patch for name, bug in LESSONS.items())


@pytest.mark.parametrize("name", LESSONS)
def test_a_bug_of_the_exercises_finds_the_rule_that_it_takes_away(name: str) -> None:
    with ExitStack() as stack:
        LESSONS[name].patch(stack)


def test_the_course_tells_of_every_experiment() -> None:
    course = Path(__file__).parents[2] / "docs" / "exercises"
    chapters = [file.read_text() for file in course.glob("[1-69]-*.md")]
    index = (course / "README.md").read_text()

    for sheet in SHEETS.values():
        assert f"`{sheet.name}`" in index
        assert any(sheet.question in " ".join(chapter.split()) for chapter in chapters)
        assert any(f"quorate chaos run {sheet.name}" in chapter for chapter in chapters)
        assert any(sheet.prediction in " ".join(chapter.split()) for chapter in chapters)


@pytest.mark.faults
async def test_scale_up_holds_if_the_workers_join_after_the_last_task(free_port: int) -> None:
    sheet = SHEETS["scale-up"]

    async def method(lab: Lab) -> None:
        add_workers = lab.add_workers

        async def late(count: int) -> list[str]:
            await lab.seen(
                lambda _: sum(each.kind == "completed" for each in lab.events) >= 100,
                timeout_seconds=120,
            )
            return await add_workers(count)

        lab.add_workers = late
        await sheet.method(lab)

    place = ClusterSite(LOCAL, free_port, free_port)
    outcome = await run(sheet._replace(method=method), lambda _told: None, place=place)

    assert outcome.status is Status.HELD, explain(outcome, sheet.promises)


@pytest.mark.faults
async def test_the_report_of_two_clusters_tells_them_apart(free_port: int) -> None:
    place = ClusterSite(LOCAL, free_port, free_port)
    outcome = await concluded("two-clusters", place, is_broken=True)

    report = page(of_experiment(outcome, is_broken=True))

    assert outcome.status is Status.BROKEN, explain(outcome, outcome.sheet.promises)
    assert ">old cluster</text>" in report
    assert ">new cluster</text>" in report
    assert "skip 100 terms" in report
    paid_at = next(line.at for line in outcome.story if "invoice through node1" in line.text)
    assert (
        longest_outage(row for row in outcome.evidence.rows if row.node == "node1").since > paid_at
    )
