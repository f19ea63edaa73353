"""The commands `quorate chaos exercise` and `grade`."""

from __future__ import annotations

import gc
import sys
import webbrowser
from importlib.resources import files
from itertools import chain
from pathlib import Path

import click

from quorate.chaos.checkers.verdicts import Status
from quorate.chaos.commands import writable_path
from quorate.chaos.exercises import starters
from quorate.chaos.exercises.grading import EXERCISES, Trial, UnusableSolution, load
from quorate.chaos.exercises.runs import random_run
from quorate.chaos.simulation.replay.page import page
from quorate.cli.commands.options import FILE
from quorate.runtime.terminal import echo, echo_text

_name_argument = click.argument("name", type=click.Choice(list(EXERCISES)), metavar="NAME")
_file_argument = click.argument("file", type=FILE, required=False)


@click.command("exercise", short_help="Write a file in which you repair one of Raft's rules.")
@_name_argument
@_file_argument
def hand_out(name: str, file: Path | None) -> int:
    """Write a file with a wrong version of one of Raft's rules, for you to repair.

    NAME is `vote`, `append`, `commit` or `log`. FILE is NAME.py by default, and must not exist yet.
    """
    target = file or Path(f"{name}.py")
    try:
        with target.open("xb") as new:
            new.write((files(starters) / f"{name}.py").read_bytes())
    except OSError as error:
        raise click.UsageError(f"cannot create {target}: {error.strerror}") from None
    command = f"quorate chaos grade {name} {file or ''}".strip()
    echo(f"Repair {EXERCISES[name].function} in {target}, and run: {command}")
    return 0


@click.command(short_help="Test your version of one of Raft's rules in simulated clusters.")
@_name_argument
@_file_argument
@click.option("--seeds", type=click.IntRange(min=0), default=5, show_default=True,
              help="Number of runs with random faults, after the prepared runs.")  # fmt: skip
@click.option("--html", type=FILE,
              help="File for a failure's replay; by default quorate-replay-NAME.html.")  # fmt: skip
@click.option("--open/--no-open", "opens", default=None,
              help="Open that replay in a browser; by default only from a terminal.")  # fmt: skip
def grade(
    name: str, file: Path | None, seeds: int, html: Path | None, *, opens: bool | None
) -> int:
    """Simulate clusters whose nodes follow your rule, and replay the first run that fails.

    NAME and FILE are those of `quorate chaos exercise`. Exit status: 0 if all runs passed, 1 if one
    failed, 2 if the file cannot be loaded.
    """
    exercise, file = EXERCISES[name], file or Path(f"{name}.py")
    if not file.exists():
        raise click.UsageError(f"{file} does not exist: `quorate chaos exercise {name}` writes it")
    html = writable_path(html, default=f"quorate-replay-{name}.html", option="--html")
    try:
        rule = load(exercise, file)
    except UnusableSolution as error:
        echo_text(error, err=True)
        return Status.INCONCLUSIVE
    total = len(exercise.scripted) + seeds
    for number, run in enumerate(chain(exercise.scripted, map(random_run, range(seeds))), start=1):
        trial = Trial(exercise, rule, run)
        report = trial.run()
        echo(f"{'FAILED' if report.violations else 'passed'}  run {number} of {total}: {run.title}")
        if report.violations:
            at, promise, what = report.violations[0]
            echo_text(f"\nBroken promise: {promise}\nAt {at:.2f} s: {what}\n{trial.explanation}")
            content = page(trial.recording, report, title=f"Replay of {file.name}: {run.title}")
            html.write_text(content, encoding="utf-8")
            echo(f"Replay: {html}")
            if opens or (opens is None and sys.stdout.isatty()):
                webbrowser.open(html.resolve().as_uri())
            return Status.BROKEN
        gc.collect()
    echo_text(f"\nPASSED: {exercise.function} kept all promises in {total} runs.")
    return Status.HELD
