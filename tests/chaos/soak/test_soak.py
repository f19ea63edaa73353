"""A short soak test on real processes passes, with effective faults and complete output."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from quorate.chaos.checkers import CHECKERS, Evidence
from quorate.chaos.checkers.evidence import Fault
from quorate.chaos.checkers.verdicts import Status, broken, held, inconclusive
from quorate.chaos.lab.cluster import Expectation, OutputLine
from quorate.chaos.lab.history import Row, Type, read_rows
from quorate.chaos.lab.runner import ClusterSite
from quorate.chaos.lab.setting import USUAL
from quorate.chaos.report import page
from quorate.chaos.report.record import of_soak
from quorate.chaos.soak.artifacts import save_artifacts
from quorate.chaos.soak.runner import PROMISES, SoakResult, soak
from quorate.chaos.soak.schedule import draw
from tests.chaos.explanations import explain

SECONDS = 20.0
SEED = 3
ROW = Row("client", "submit", {"id": "a"}, "r", 1.0, float("inf"), Type.INFO)


@pytest.mark.faults
async def test_a_short_soak_holds(free_port: int) -> None:
    place = ClusterSite(http_port=free_port, raft_port=free_port)

    soaked = await soak(lambda _told: None, seconds=SECONDS, seed=SEED, place=place)

    summary = soaked.summary()
    assert soaked.status is Status.HELD, explain(soaked, PROMISES)
    assert summary["faults"]["total"] >= len(draw(SEED, SECONDS)) > 0
    for f in ("submit", "task", "register", "lease", "heartbeat", "complete"):
        assert summary["operations"][f]["ok"] > 0


def soaked(
    *, conservation: Status = Status.HELD, expectations: tuple[Expectation, ...] = ()
) -> SoakResult:
    verdict = {
        Status.HELD: held(1),
        Status.BROKEN: broken(1, "gone", ROW),
        Status.INCONCLUSIVE: inconclusive(0, "unknown"),
    }[conservation]
    return SoakResult(
        seed=SEED,
        seconds=SECONDS,
        place=ClusterSite(),
        setting=USUAL,
        schedule=draw(SEED, SECONDS),
        left_out={},
        verdicts={checker.name: held(1) for checker in CHECKERS} | {"conservation": verdict},
        expectations=expectations,
        story=[OutputLine(1.0, "SIGKILL: node1")],
        evidence=Evidence(
            rows=[ROW], faults=[Fault("killed", "node1", 1.0, 2.0, {"processes ended": 1})]
        ),
        logs={"node1": "a line \udcff\n"},
    )


@pytest.mark.parametrize("status", Status)
def test_a_soak_is_as_good_as_its_worst_verdict(status: Status) -> None:
    assert soaked(conservation=status).status is status


def test_a_failed_soak_test_names_the_promise_and_its_counterexample() -> None:
    lines = explain(soaked(conservation=Status.BROKEN), PROMISES).splitlines()

    assert lines[1:3] == ["broken: conservation: gone", f"  {ROW}"]


def test_a_soak_that_did_not_come_to_its_end_proves_nothing() -> None:
    missed = (Expectation("the soak comes to its end", "it waited in vain", is_met=False),)

    assert soaked(expectations=missed).status is Status.INCONCLUSIVE


def test_a_promise_that_broke_is_broken_even_if_the_end_was_not_reached() -> None:
    missed = (Expectation("the soak comes to its end", "it waited in vain", is_met=False),)

    assert soaked(conservation=Status.BROKEN, expectations=missed).status is Status.BROKEN


def test_the_logs_are_not_read_so_their_promise_is_not_judged() -> None:
    assert "witness" not in PROMISES
    assert len(PROMISES) == len(CHECKERS) - 1


def test_a_summary_counts_operations_and_bites() -> None:
    summary = soaked().summary()

    assert summary["operations"] == {"total": 1, "submit": {"info": 1}}
    assert summary["faults"] == {"total": 1, "killed": {"times": 1, "processes ended": 1}}
    assert json.loads(json.dumps(summary)) == summary


def test_what_is_kept_gives_back_the_history_and_the_logs(tmp_path: Path) -> None:
    save_artifacts(soaked(conservation=Status.BROKEN), tmp_path / "kept")

    with (tmp_path / "kept" / "history.jsonl").open(encoding="utf-8") as file:
        assert list(read_rows(file)) == [ROW]
    assert (tmp_path / "kept" / "logs" / "node1.log").read_text().startswith("a line")
    assert json.loads((tmp_path / "kept" / "summary.json").read_text())["verdict"] == "broken"
    assert "gone" in (tmp_path / "kept" / "witnesses.json").read_text()


def test_the_page_of_a_soak_names_its_seed_and_runs_it_again() -> None:
    told = page(of_soak(soaked()))

    assert f"quorate chaos soak --minutes 0.333333 --seed {SEED}" in told
