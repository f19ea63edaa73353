"""What `quorate chaos simulate`, `replay` and `shrink` tell a student."""

import json
import re
import signal
from dataclasses import replace

import pytest

from quorate.chaos.simulation.bugs.catalogue import bugs
from quorate.chaos.simulation.faults.fault import Fault
from quorate.chaos.simulation.plan import draw

WORKLOADS = ("--workloads", "tests.workloads")


@pytest.mark.long
@pytest.mark.parametrize("command", ["simulate --first-seed 1 --seeds 1", "replay 1"])
def test_a_run_that_misses_its_planted_bug_is_no_pass(command_line, command):
    done = command_line.run("chaos", *command.split(), "--nodes", "1", "--bug", "vote-for-anyone")

    assert done.returncode == 2
    assert "the planted bug has not shown" in done.stdout
    assert "held" not in done.stdout


def test_a_replay_tells_faults_in_words_and_ends_with_the_logs(command_line):
    crash = Fault(1.0, "crash", ("leader", "driver.after_delivery_ahead", 10, 0.83, "cut_power"))
    plan = draw(1, nodes=3).changed(faults=(crash,), seconds=2.0)
    (command_line.directory / "plan").write_text(json.dumps(plan.as_json()))

    options = ("--plan", "plan", "--svg", "a.svg", *WORKLOADS)
    said = command_line.run("chaos", "replay", "1", *options).stdout

    assert re.search(r"node\d will be without power for 0.83 s the 10th time it has sent", said)
    assert re.search(r"entries 2 to \d+ of term 1", said)
    assert (command_line.directory / "a.svg").read_text().startswith("<svg")


@pytest.mark.long
def test_the_bugs_are_listed_in_groups(command_line):
    whole = command_line.run("chaos", "simulate", "--bug", "list", *WORKLOADS).stdout
    raft = command_line.run("chaos", "simulate", "--bug", "list:raft").stdout

    assert raft.startswith("raft:\n")
    assert raft.strip() == whole.split("\n\n")[0]
    assert whole.count("removes the rule") == len(bugs())


@pytest.mark.long
def test_a_misspelled_bug_gets_one_suggestion(command_line):
    done = command_line.run("chaos", "replay", "1", "--bug", "no-prevote")

    assert "Did you mean no-pre-vote?" in done.stderr


@pytest.mark.parametrize(
    "options",
    [
        "--profile archive",
        pytest.param("--bug step-keys-reused", marks=pytest.mark.long),
        pytest.param("--plan plan", marks=pytest.mark.long),
        pytest.param("--workloads absent", marks=pytest.mark.long),
    ],
)
def test_what_belongs_to_a_feature_says_that_it_needs_a_clone(command_line, options):
    (command_line.directory / "plan").write_text(json.dumps(draw(1).as_json()))

    done = command_line.run("chaos", "replay", "1", *options.split())

    assert done.returncode == 2
    assert "need a clone" in done.stderr


@pytest.mark.long
def test_a_plan_with_the_fault_of_a_feature_says_that_it_needs_a_clone(command_line):
    plan = replace(draw(1), knobs={}, faults=(Fault(1.0, "start_copy", ("leader",)),))
    (command_line.directory / "plan").write_text(json.dumps(plan.as_json()))

    done = command_line.run("chaos", "replay", "1", "--plan", "plan")

    assert done.returncode == 2
    assert "unknown fault 'start_copy'" in done.stderr
    assert "need a clone" in done.stderr


@pytest.mark.long
def test_the_processes_of_a_campaign_have_the_workloads(command_line):
    options = ("--profile", "debounced", "--bug", "clock-read-in-apply", *WORKLOADS)

    done = command_line.run("chaos", "simulate", "--seeds", "1", "--jobs", "2", *options)

    assert done.returncode == 1
    assert f"quorate chaos replay 0 {' '.join(options)}" in done.stdout


@pytest.mark.long
def test_each_seed_is_told_at_once_and_ctrl_c_keeps_the_totals(command_line):
    with command_line.running("chaos", "simulate", "--seeds", "30", "--nodes", "1") as process:
        assert process.stdout.readline() == "seed 0: held\n"
        process.send_signal(signal.SIGINT)

        assert "all promises held in" in process.stdout.read()
        assert process.wait() == 130


@pytest.mark.long
def test_shrinking_tells_each_try_and_ctrl_c_keeps_the_plan(command_line):
    with command_line.running("chaos", "shrink", "0", "--bug", "clock-read-in-apply") as process:
        assert process.stdout.readline().startswith("try 1, with")
        process.send_signal(signal.SIGINT)
        process.wait()

    kept = json.loads((command_line.directory / "seed-0.json").read_text())
    assert len(kept["faults"]) < len(draw(0).faults)
