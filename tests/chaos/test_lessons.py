"""Runs the commands of the course in a shell, as its pages give them."""

import json
import os
import re
import runpy
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from quorate.chaos.checkers.verdicts import Status
from quorate.chaos.commands import run_experiment
from quorate.chaos.exercises.grading import EXERCISES
from quorate.chaos.experiments import SHEETS
from quorate.chaos.lab.runner import ClusterSite, run
from quorate.chaos.lab.undo_journal import STATE_VARIABLE
from quorate.chaos.simulation.replay.recording import Detail
from tests.manual.pages import PAGES, ROOT, block, code, prose
from tests.ports import next_base

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

LESSONS = [page for page in PAGES if page.startswith("docs/exercises/")]
FIND, REPAIR = "docs/exercises/8-find-the-bug.md", "docs/exercises/10-repair-raft.md"
ANSWERS, MYSTERIES = "docs/exercises/answers.md", "docs/exercises/mysteries.txt"
# For each mystery, the steps of its replay that show the mistake.
SHOWN_BY = {
    "commit-beyond-vouched": r"Append entry (\d+) after .* (node\d) commits entries \d+ to"
    r" (?!\1\n)\d+\n(?s:.*)BROKEN .* on \2",
    "forget-votes": r"(node\d) starts with .* no vote.* down with term (\d+), a vote for (node\d)"
    r"(?s:.*)\1 votes for (?!\3)node\d in term \2\.",
    "no-pre-vote": r"connection .* breaks\n node\d becomes a candidate",
    "no-stickiness": r"connection .* breaks\nPre-vote: would .*\nPre-vote: I would vote for you",
    "skip-the-fsync": r"(node\d) loses power(?s:.*)(\1 starts with term (\d+), .* gone down with"
    r" term (?!\3,)(?s:.*)BROKEN|BROKEN .*\1: contains a snapshot but no log)",
}
# The lessons with steps by hand, and something that these steps print.
BY_HAND = {
    "1-watching": "Hello, log",
    "2-workers": "worker_lost",
    "3-leaders": "reserve#1",
    "4-partitions": "cut off",
    "5-disks": "damaged",
    "6-load": "200 201",
}
# The lessons ask for these in order to show a failure.
MAY_FAIL = re.compile(r"--patience 0|curl -s -m 0.005|lab restart node3")
TERMINALS = """
trap 'echo "$BASH_COMMAND" >> failed' ERR
trap 'quorate lab down' EXIT
lab_up() {
    exec 3< <(quorate lab up --port $PORT "$@")
    eval "$(grep -m 1 -o 'export .*' <&3)"
    cat <&3 &
    [[ $# != 0 || $QUORATE_URL = *:$PORT,* ]] || exit 1
}
until_ctrl_c() { timeout --foreground --signal INT 8 "$@" || [ $? = 124 ]; }
lab_up
"""
EDITS = {
    r"^quorate (chaos run .*|lab up|lab partition)$": "",
    r"^quorate lab up": "lab_up",
    r"^quorate events .*worker_lost.*": r"grep -m 1 worker_lost <(\g<0>); kill $! || :",
    r"^(quorate (monitor|events|worker \S+$)|watch)": r"until_ctrl_c \1",
    r"grep -v heartbeat": r"\g<0> &",  # It has a terminal of its own.
    r"^(.*--steps) +# .* until `(.*)` has .*": r"until \1 | grep '\2.*completed'; do :; done",
    r"task ID": "task $(quorate tasks --json | grep -oE '[0-9a-f-]{36}' | sed -n 1p)",
    r"^mv .*": "(cd $TMPDIR/quorate-lab-*/ && mv node3 node3-damaged); quorate lab restart node3",
    r"500\$\(\(": "$((PORT + ",
    r"\b500([012])\b": r"$((PORT + \1))",
    r"'(http:.*?)'": r'"\1"',
}


@pytest.fixture
def shell(command_line):
    def run(script):
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        output = command_line.directory / "output"
        with TemporaryDirectory() as state, output.open("w") as file:  # A socket's path is short.
            variables = {"PATH": path, "PORT": str(next_base()), "TERM": "xterm", "TMPDIR": state}
            process = subprocess.Popen(
                ["bash", "-c", script],
                cwd=command_line.directory,
                env=command_line.environment | variables | {STATE_VARIABLE: state},
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                start_new_session=True,
            )
            try:
                return process.wait(), output.read_text()
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGTERM)

    return run


def experiments():
    """The lessons' commands that run an experiment."""
    scripts = "".join(script for page in LESSONS for script in code(page, "sh"))
    found = re.findall(r"^quorate chaos run [^#\n]*", scripts, re.MULTILINE)
    return sorted({each.strip() for each in found})


@pytest.mark.slow
@pytest.mark.parametrize("command", experiments())
def test_the_command_of_an_experiment_is_valid(command):
    """`test_experiments.py` runs the experiments."""
    _, _, _, *arguments = command.split()

    assert run_experiment.make_context("run", arguments).params["name"] in SHEETS


def test_an_experiment_runs_to_its_report(shell):
    command = "quorate chaos run monitor-the-log"
    assert command in experiments()

    status, said = shell(f"quorate chaos list && {command} --http-port $PORT")

    assert f"\n{Status(status).name}: " in said
    assert "\nReport: quorate-chaos-" in said


@pytest.mark.parametrize("lesson", BY_HAND)
def test_the_steps_by_hand_work(shell, command_line, lesson):
    text = (ROOT / f"docs/exercises/{lesson}.md").read_text()
    found = re.findall(r"```sh\n(.*?)```|`((?:quorate|mv) [^`]*)`", text, re.DOTALL)
    script = "\n".join(fenced or " ".join(inline.split()) for fenced, inline in found)
    for pattern, replacement in EDITS.items():
        script = re.sub(pattern, replacement, script, flags=re.MULTILINE)
    (failed := command_line.directory / "failed").touch()

    status, said = shell(TERMINALS + script)

    assert not [each for each in failed.read_text().splitlines() if not MAY_FAIL.search(each)], said
    assert status == 0
    assert BY_HAND[lesson] in said


@pytest.mark.parametrize("status", [Status.HELD, Status.BROKEN])
async def test_the_students_own_experiment_holds_and_breaks(tmp_path, free_port, status):
    (file := tmp_path / "own.py").write_text(block("docs/exercises/7-your-own.md", "SHEET"))
    sheet = runpy.run_path(str(file))["SHEET"]

    place = ClusterSite(http_port=free_port, raft_port=free_port)
    outcome = await run(sheet, print, is_broken=status is Status.BROKEN, place=place)

    assert outcome.status is status


def story(replay):
    """The steps at which the page *replay* stops by default, one in each line."""
    run = json.loads(re.search(r'id="run">(.*?)</script>', replay.read_text())[1])
    said = {number: each["text"] for number, each in enumerate(run["messages"])}
    steps = (step for step in run["steps"] if step["detail"] == Detail.MAIN)
    return "\n".join(" ".join([said.get(step["message"], ""), *step["lines"]]) for step in steps)


def test_a_chosen_bug_is_found_and_its_shrunk_replay_shows_it(shell, command_line):
    listing, search, *others = (each for each in code(FIND, "sh") if ".bug" not in each)

    assert "vote-for-anyone" in shell(listing)[1]
    seed = re.search(r"seed (\d+): broken", shell(search)[1])[1]
    assert [shell(each.replace("SEED", seed))[0] for each in others] == [1, 1, 0]
    end = r"log ends with entry (\d+) of term (\d+)"
    votes = re.findall(
        f"Vote for me.*{end}.* votes .*{end}", story(command_line.directory / "found.html")
    )
    index, term, own_index, own_term = map(int, votes[-1])
    assert (term, index) < (own_term, own_index)


@pytest.mark.parametrize("bug", (ROOT / MYSTERIES).read_text().split())
def test_a_mystery_stays_secret_and_its_replay_shows_it(shell, command_line, bug):
    search, replay = (each for each in code(FIND, "sh") if ".bug" in each)
    (choices := command_line.directory / MYSTERIES).parent.mkdir(parents=True)
    choices.write_text(f"{bug}\n")

    _, said = shell(search)

    found = re.search(r"seed (\d+): broken", said)
    assert found, said
    status, replayed = shell(replay.replace("SEED", found[1]))
    assert status == 1
    page = command_line.directory / "secret.html"
    assert re.search(SHOWN_BY[bug], story(page))
    assert bug not in said + replayed + page.read_text() + (ROOT / FIND).read_text()
    assert f"| `{bug}` |" in prose(ANSWERS)


@pytest.mark.parametrize("name", EXERCISES)
def test_a_rule_fails_as_handed_out_and_passes_with_the_lessons_answer(shell, command_line, name):
    script = block(REPAIR, f"exercise {name}", "sh")

    assert f"Replay: quorate-replay-{name}.html" in shell(script)[1]
    (command_line.directory / f"{name}.py").write_text(block(ANSWERS, "def grants_vote"))
    assert shell(script.splitlines()[-1])[0] == 0
