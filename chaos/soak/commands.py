"""`quorate chaos soak`: injects random faults for a given time, then runs all checkers."""

from __future__ import annotations

import json
import secrets
from functools import partial
from pathlib import Path

import click

from quorate.base.errors import QuorateError
from quorate.chaos import commands
from quorate.chaos.checkers.verdicts import Status
from quorate.chaos.commands import port_option, print_start_error, target_option
from quorate.chaos.lab.cluster import OutputLine
from quorate.chaos.lab.healing import run_to_the_end
from quorate.chaos.lab.runner import ClusterSite
from quorate.chaos.report import Record
from quorate.chaos.report.record import of_soak
from quorate.chaos.soak.artifacts import save_artifacts
from quorate.chaos.soak.runner import SoakResult, soak
from quorate.chaos.soak.schedule import draw
from quorate.cli.commands.options import FILE, Number
from quorate.runtime.terminal import echo, echo_text

SEEDS = 1_000_000
MINUTES_MAX = 240.0


@click.command("soak", short_help="Inject random faults for some minutes, then run all checkers.")
@click.option("--minutes", type=Number(0, MINUTES_MAX, min_open=True), required=True,
              help="Duration of faults and traffic.")  # fmt: skip
@target_option
@port_option
@click.option("--seed", type=click.IntRange(min=0),
              help="Seed for the choice of faults; by default a random one.")  # fmt: skip
@click.option("--report", type=FILE,
              help="File for the report; by default quorate-chaos-soak-SEED.html.")  # fmt: skip
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object at the end.")
def soak_command(
    *,
    minutes: float,
    target: str,
    http_port: int,
    seed: int | None,
    report: Path | None,
    as_json: bool,
) -> int:
    """Inject random faults into a cluster under traffic, then check the whole history.

    The same seed gives the same faults. If a promise is broken or the run is inconclusive, the
    history and the logs are saved in quorate-chaos-soak-SEED/ next to the report. Exit status: 0 if
    all promises held, 1 if one was broken, 2 if the run was inconclusive.
    """
    seed = secrets.randbelow(SEEDS) if seed is None else seed
    file = commands.writable_path(report, default=f"quorate-chaos-soak-{seed}.html")

    def narrate(line: OutputLine) -> None:
        if not (as_json or line.is_detail):
            echo_text(f"{line.at:+8.2f} s  {line.text}")

    if not as_json:
        for planned in draw(seed, minutes * 60):
            echo_text(planned)
    conclude = partial(_conclude, file=file, as_json=as_json)
    try:
        place = ClusterSite.of(target, http_port)
        result = run_to_the_end(
            soak(narrate, seconds=minutes * 60, seed=seed, place=place, on_cancel=conclude)
        )
    except (QuorateError, TimeoutError) as error:
        return print_start_error(error)
    conclude(result)
    return int(result.status)


def _conclude(result: SoakResult, *, file: Path, as_json: bool) -> None:
    record = of_soak(result)
    commands.write_report(record, file)
    paths = {"report": str(file)}
    if result.status is not Status.HELD:
        folder = file.with_name(f"quorate-chaos-soak-{result.seed}")
        save_artifacts(result, folder)
        paths["kept"] = str(folder)
    if as_json:
        echo(json.dumps(result.summary() | {"findings": record.findings} | paths))
    else:
        _print_result(result, record, paths)


def _print_result(result: SoakResult, record: Record, paths: dict[str, str]) -> None:
    summary = result.summary()
    echo_text(f"\n{commands.headline(record)}\n")
    for name, counts in (summary["operations"] | summary["faults"]).items():
        if name != "total":
            text = ", ".join(f"{what}: {count}" for what, count in counts.items())
            echo_text(f"  {name:20} {text}")
    for kind, why in result.left_out.items():
        echo_text(f"  {kind:20} left out at least once: {why}")
    echo("")
    for name, verdict in summary["verdicts"].items():
        echo_text(f"  {verdict['status']:12}  {name:20} {verdict['checked']:9}  {verdict['why']}")
        for witness in result.verdicts[name].witness:
            echo_text(f"                {witness}")
    # Repeat the headline below the table, because users see the end of the output first.
    echo_text(f"\n{commands.headline(record)}\n\nseed {result.seed}")
    if "kept" in paths:
        echo_text(f"\nHistory, events, node states, faults and logs: {paths['kept']}")
    echo_text(f"\nReport: {paths['report']}")
