"""The commands `quorate chaos list`, `run` and `heal`, and the code that `soak` also uses.

Before a run starts, the command checks that it can write the report file.
"""

from __future__ import annotations

import json
import sys
from functools import partial
from pathlib import Path

import click

from quorate.base.errors import QuorateError
from quorate.chaos.experiments import SHEETS, Sheet
from quorate.chaos.lab.cluster import OutputLine
from quorate.chaos.lab.healing import heal, run_to_the_end
from quorate.chaos.lab.runner import LOCAL, TARGETS, ClusterSite, Outcome, run
from quorate.chaos.lab.undo_journal import all_journals
from quorate.chaos.report import Record, page
from quorate.chaos.report.record import of_experiment
from quorate.chaos.report.wording import format_witness
from quorate.chaos.targets.target import Unsupported
from quorate.cli.commands.options import FILE
from quorate.runtime.terminal import echo, echo_text


def writable_path(report: Path | None, *, default: str, option: str = "--report") -> Path:
    """Return the path *report*, or *default* if it is None, after checking that it is writable.

    Raises:
        UsageError: the file cannot be written.
    """
    file = report or Path(default)
    is_new = not file.exists()
    try:
        file.open("a", encoding="utf-8").close()
        if is_new:
            file.unlink()
    except OSError as error:
        raise click.UsageError(
            f"cannot write {file} ({error.strerror}): choose another file with {option}"
        ) from None
    return file


def headline(record: Record) -> str:
    """The verdict and its findings as text: `BROKEN: 165 acknowledged tasks …`."""
    verdict = f"{record.status.word.upper()}: "
    return verdict + f"\n{' ' * len(verdict)}".join(record.findings)


def write_report(record: Record, file: Path) -> None:
    """Write the report to *file*."""
    file.write_text(page(record), encoding="utf-8")


INCONCLUSIVE = 2
PORT_MAX = 60_000  # Leaves room for the Raft ports, which are a few thousand higher.

target_option = click.option(
    "--target", type=click.Choice(TARGETS), default=LOCAL, show_default=True,
    help="Run processes on this host, or Docker containers.",
)  # fmt: skip

port_option = click.option(
    "--http-port", type=click.IntRange(1, PORT_MAX), default=ClusterSite().http_port,
    show_default=True, help="First HTTP port of the nodes; ports in use are skipped.",
)  # fmt: skip


@click.command("list")
def list_experiments() -> int:
    """List the experiments with the question that each one answers."""
    width = max(map(len, SHEETS))
    for sheet in SHEETS.values():
        echo(f"{sheet.name:<{width}}  {sheet.question}")
    return 0


@click.command("run", short_help="Run an experiment and write a report.")
@click.argument("name", type=click.Choice(sorted(SHEETS)), metavar="NAME")
@target_option
@port_option
@click.option("--break", "is_broken", is_flag=True,
              help="Change the setup so that a promise must break.")  # fmt: skip
@click.option("--teaching-pace", "is_paced", is_flag=True,
              help="Slow elections and heartbeats tenfold so that you can watch them.")  # fmt: skip
@click.option("--report", type=FILE,
              help="File for the report; by default quorate-chaos-NAME.html.")  # fmt: skip
@click.option("--json", "as_json", is_flag=True, help="Print JSON, one object per line.")
def run_experiment(
    name: str,
    *,
    target: str,
    http_port: int,
    is_broken: bool,
    is_paced: bool,
    report: Path | None,
    as_json: bool,
) -> int:
    """Run an experiment, print what happens, and write an HTML report.

    `quorate chaos list` shows the possible values of NAME. Exit status: 0 if all promises held, 1
    if one was broken or an expectation was not met, 2 if the run was inconclusive.
    """
    sheet = SHEETS[name]
    default = f"quorate-chaos-{name}{'-broken' if is_broken else ''}.html"
    file = writable_path(report, default=default)
    prediction = "" if as_json else _ask_prediction(sheet)
    if not as_json:
        slow = "" if target == LOCAL else " If the image must be built, this takes minutes."
        echo_text(f"Starting the cluster.{slow}\n")

    narrate = partial(_narrate, as_json=as_json)
    conclude = partial(
        _conclude, file=file, is_broken=is_broken, prediction=prediction, as_json=as_json
    )
    place = ClusterSite.of(target, http_port)
    running = run(
        sheet, narrate, is_broken=is_broken, is_paced=is_paced, place=place, on_cancel=conclude
    )
    try:
        outcome = run_to_the_end(running)
    except (QuorateError, TimeoutError) as error:
        return print_start_error(error)
    conclude(outcome)
    return int(outcome.status)


def _conclude(
    outcome: Outcome, *, file: Path, is_broken: bool, prediction: str, as_json: bool
) -> None:
    record = of_experiment(outcome, is_broken=is_broken, prediction=prediction)
    write_report(record, file)
    if as_json:
        extra = {"findings": record.findings, "report": str(file)}
        echo(json.dumps(_summary(outcome) | extra))
    else:
        _print_verdicts(outcome, record)
        if not is_broken:
            echo_text(f"\n{record.next_run}: {record.next_command}")
        echo_text(f"\nReport: {file}")


def _narrate(line: OutputLine, *, as_json: bool) -> None:
    if as_json:
        echo(json.dumps(line._asdict()))
    elif not line.is_detail:  # Lines marked as details appear only in the report.
        echo_text(f"{line.at:+8.2f} s  {line.text}")


def print_start_error(error: QuorateError | TimeoutError) -> int:
    """Print why the run failed to start. If the error is `Unsupported`, suggest --target local."""
    message, instead = str(error), f"--target {LOCAL}"
    if isinstance(error, Unsupported) and instead not in message:
        message += f"; {instead} needs no Docker"
    echo_text(f"quorate: {message}", err=True)
    return INCONCLUSIVE


def _ask_prediction(sheet: Sheet) -> str:
    """Ask the user for a prediction, if there is a terminal; otherwise return an empty string."""
    echo_text(f"{sheet.question}\n\nMake a prediction: {sheet.prediction}\n")
    if not (sys.stdin.isatty() and sys.stdout.isatty()):
        return ""
    prediction: str = click.prompt("Your answer (Enter to skip)", default="", show_default=False)
    echo("")
    return prediction


def _summary(outcome: Outcome) -> dict[str, object]:
    verdicts = {name: verdict.as_json() for name, verdict in outcome.verdicts.items()}
    return {"experiment": outcome.sheet.name, "verdict": outcome.status.word, **verdicts}


def _print_verdicts(outcome: Outcome, record: Record) -> None:
    echo_text(f"\n{headline(record)}\n")
    echo(f"  {'verdict':12}  {'promise':20} {'checked':7}  reason")
    for name, verdict in outcome.verdicts.items():
        if name in outcome.sheet.promises:
            echo_text(f"  {verdict.status.word:12}  {name:20} {verdict.checked:7}  {verdict.why}")
            for witness in verdict.witness:
                echo_text(f"                {format_witness(witness)}")
    # Repeat the verdict below the table, because users look at the end of the output first.
    echo_text(f"\n{headline(record)}\n\n{record.why}")


@click.command("heal", short_help="Undo faults left behind by killed runs.")
@click.option("--down", is_flag=True, help="Also remove the killed runs' Docker clusters.")
def heal_runs(*, down: bool) -> int:
    """Undo the faults that killed runs left behind. Each run lists its faults in a journal file.

    Clusters of local processes are stopped. Clusters of containers keep running unless you give
    --down. Runs that are still in progress are left alone. The exit status is 1 if something could
    not be undone.
    """
    is_all_undone = True
    for leftovers in all_journals():
        if leftovers.runner.is_alive():
            echo(f"process {leftovers.runner.pid}: run still in progress, nothing changed")
            continue
        try:
            lines = heal(leftovers, removes_containers=down)
        except QuorateError as error:
            is_all_undone = False
            echo(f"process {leftovers.runner.pid}: faults not undone: {error}", err=True)
            continue
        for line in lines or ["nothing to undo"]:
            echo(f"process {leftovers.runner.pid}: {line}")
    return 0 if is_all_undone else 1
