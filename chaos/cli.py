"""`quorate chaos`: fault-injection tests from the command line.

The exit status is 0 if all checked guarantees (promises) held, 1 if one was broken, and 2 if the
run was inconclusive or the command line was invalid.
"""

from __future__ import annotations

import json
import time
from collections import Counter
from difflib import get_close_matches
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, BinaryIO

import click

from quorate.chaos.commands import heal_runs, list_experiments, run_experiment, writable_path
from quorate.chaos.exercises.commands import grade, hand_out
from quorate.chaos.simulation.bugs.catalogue import bugs, plant
from quorate.chaos.simulation.campaign import RunSettings, Tally, reports, seeds_until_caught
from quorate.chaos.simulation.campaign import shrink as smaller
from quorate.chaos.simulation.faults.crash_points import CRASH
from quorate.chaos.simulation.faults.injector import KINDS
from quorate.chaos.simulation.faults.wording import in_words
from quorate.chaos.simulation.plan import ORDINARY, Plan, is_setting
from quorate.chaos.simulation.profiles import core
from quorate.chaos.simulation.profiles.catalogue import PROFILES
from quorate.chaos.simulation.replay.page import last_logs, page
from quorate.chaos.simulation.replay.recording import Recording
from quorate.chaos.simulation.runner import Report, Simulation, Verdict, simulate
from quorate.chaos.simulation.trace import Narrator, Recorder
from quorate.chaos.simulation.workload_catalogue import WORKLOADS, load_workloads
from quorate.chaos.soak.commands import soak_command
from quorate.cli.commands.options import FILE, SECONDS_MAX, Number
from quorate.runtime.terminal import echo, echo_heading, echo_progress, echo_text

BROKEN, INCONCLUSIVE = 1, 2
MINUTES_MAX = SECONDS_MAX // 60
SEARCHED_SEEDS = 100  # Enough seeds to find every planted bug.
COURSE_GROUPS = ("raft", "replica")  # These planted bugs are listed first.
DRAWN_SECONDS = 1.0  # Without --since, `replay --svg` draws the run's last second.
NEEDS_CLONE = (
    "The profiles, planted bugs and plans of single features need a clone of Quorate's "
    "repository: run the command there, with `--workloads tests.workloads`."
)


class _Profile(click.Choice):  # type: ignore[type-arg] # It is not generic in Click 8.1.
    """The name of a profile. The help lists only those of the core."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        names = [ORDINARY, *sorted(PROFILES)]
        if value not in names:
            self.fail(f"{value!r} is not one of {', '.join(names)}.{_clone_advice()}", param, ctx)
        return str(value)


def _load_workloads(_ctx: click.Context, _param: click.Parameter, name: str | None) -> str | None:
    if name is None:
        return None
    try:
        load_workloads(name)
    except ImportError as error:
        raise click.BadParameter(f"{error}.{_clone_advice()}") from None
    return name


def _clone_advice() -> str:
    return "" if WORKLOADS else f" {NEEDS_CLONE}"


# It is eager, because the other options may name what the workloads add.
_workloads = click.option(
    "--workloads", metavar="PACKAGE", callback=_load_workloads, is_eager=True,
    help="Add the clients, checks, profiles and planted bugs of this package. A clone of Quorate "
    "has those of single features, such as workflows, in `tests.workloads`.",
)  # fmt: skip
_nodes = click.option(
    "--nodes",
    type=click.IntRange(1, 9),
    help="Number of nodes; by default the seed chooses 1, 3 or 5.",
)
_profile = click.option(
    "--profile", "--theme", "profile", type=_Profile([ORDINARY, *sorted(core.PROFILES)]),
    help="Kind of workload and faults; by default the planted bug or the seed chooses.",
)  # fmt: skip
_bug = click.option(
    "--bug",
    metavar="NAME",
    help="Run with this planted bug. `chaos simulate --bug list` lists all bugs in groups, and "
    "`--bug list:raft` one group.",
)
_plan = click.option(
    "--plan", "plan_file", type=click.File("rb"),
    help="Read the workload and faults from this plan file, which `chaos shrink` writes.",
)  # fmt: skip


@click.group()
def chaos() -> None:
    """Inject faults into clusters and check that Quorate's promises hold.

    Start with `quorate chaos list` and `quorate chaos run NAME`.
    """


chaos.add_command(list_experiments)
chaos.add_command(run_experiment)
chaos.add_command(heal_runs)
chaos.add_command(soak_command)
chaos.add_command(hand_out)
chaos.add_command(grade)


@chaos.command("simulate")
@click.option("--seeds", type=click.IntRange(min=1), help="Number of seeds to run.")
@click.option("--minutes", type=Number(0, MINUTES_MAX, min_open=True),
              help="Run for this many minutes, instead of a number of seeds.")  # fmt: skip
@click.option("--first-seed", type=int, default=0, show_default=True, help="The first seed.")
@_nodes
@_profile
@_bug
@_workloads
@click.option("--jobs", type=click.IntRange(1, 64), default=1, show_default=True,
              help="Number of processes.")  # fmt: skip
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object at the end.")
def simulate_seeds(
    seeds: int | None,
    minutes: float | None,
    first_seed: int,
    nodes: int | None,
    profile: str | None,
    bug: str | None,
    workloads: str | None,
    jobs: int,
    *,
    as_json: bool,
) -> int:
    """Simulate clusters with faults, one run per seed.

    The clock, the network and the disks are simulated, so that a seed always gives the same run. If
    a run breaks a promise, the command prints the `replay` and `shrink` commands for its seed.

    With --bug, but without --seeds and --minutes, it stops at the first seed that finds the bug. If
    no seed finds it, the result is inconclusive, and the exit status is 2.
    """
    if bug is not None and bug.partition(":")[0] == "list":
        return _list_bugs(bug.partition(":")[2])
    is_search = bug is not None and seeds is None and minutes is None
    if (seeds is None) == (minutes is None) and not is_search:
        raise click.UsageError("give either --seeds N or --minutes M")
    _check_bug(bug)
    settings = RunSettings(nodes, profile, bug, workloads)
    began = time.monotonic()
    until = float("inf") if minutes is None else began + minutes * 60
    tally = Tally()
    try:
        for report in reports(
            first_seed, SEARCHED_SEEDS if is_search else seeds, settings, jobs=jobs,
            is_time_up=lambda: time.monotonic() >= until or (is_search and bool(tally.broken)),
        ):  # fmt: skip
            tally.add(report)
            if not as_json:
                _print_report(report, settings)
    except KeyboardInterrupt:
        _print_summary(tally, settings, time.monotonic() - began, as_json=as_json)
        raise
    _print_summary(tally, settings, time.monotonic() - began, as_json=as_json)
    if tally.broken:
        return BROKEN
    # A run that misses a planted bug is no success.
    return 0 if tally.held and bug is None else INCONCLUSIVE


def _print_summary(
    tally: Tally, settings: RunSettings, wall_seconds: float, *, as_json: bool
) -> None:
    summary = tally.as_json(wall_seconds=wall_seconds)
    if as_json:
        echo(json.dumps(summary))
        return
    verdict = f"all promises held in {tally.held}"
    if tally.broken:
        verdict = f"a promise was broken in {len(tally.broken)}"
    elif settings.bug is not None:
        verdict = "inconclusive, so try more seeds: the planted bug showed in none"
    echo_text(
        "{} of {seeds} runs; {simulated_hours} hours were simulated "
        "in {wall_seconds} s ({simulated_hours_per_wall_hour} times as fast as real time), "
        "with {acknowledged} acknowledged requests and {terms} Raft terms".format(
            verdict, **summary
        )
    )
    echo_text(_format_effects(tally.counters))


@chaos.command("bugs", short_help="Count how many seeds it takes to find each planted bug.")
@click.option("--seeds", type=click.IntRange(min=1), default=SEARCHED_SEEDS, show_default=True,
              help="Maximum number of seeds per bug.")  # fmt: skip
@click.option("--first-seed", type=int, default=0, show_default=True, help="The first seed.")
@_workloads
@click.argument("names", nargs=-1)
def hunt(seeds: int, first_seed: int, workloads: str | None, names: tuple[str, ...]) -> int:
    """Run the simulation with each planted bug, and count the seeds until a checker finds it.

    NAMES selects the bugs, by default all. The command prints one JSON object per bug.
    """
    for name in names:
        _check_bug(name)
    missed = 0
    for name in names or sorted(bugs()):
        caught = seeds_until_caught(
            name,
            first_seed=first_seed,
            seeds_max=seeds,
            workloads=workloads,
            on_seed=partial(_show_seed, name),
        )
        echo_progress("", is_last=True)
        echo(json.dumps(caught | {"removes": bugs()[name].removes}))
        if caught["seeds"] is None:
            missed += 1
    return BROKEN if missed else 0


def _show_seed(bug: str, seed: int) -> None:
    echo_progress(f"{bug}: seed {seed}", is_last=False)


@chaos.command(short_help="Simulate one seed again and print what happens.")
@click.argument("seed", type=int)
@_nodes
@_profile
@_bug
@_workloads
@_plan
@click.option("--html", type=FILE,
              help="Write a page in which you step through the nodes' logs.")  # fmt: skip
@click.option("--svg", type=FILE,
              help="Draw the messages between nodes into this SVG file.")  # fmt: skip
@click.option("--since", type=Number(0, SECONDS_MAX),
              help="Draw from this time, in seconds; by default 1 s before --until.")  # fmt: skip
@click.option("--until", type=Number(0, SECONDS_MAX),
              help="Draw up to this time, in seconds; by default the run's end.")  # fmt: skip
def replay(
    seed: int,
    nodes: int | None,
    profile: str | None,
    bug: str | None,
    workloads: str | None,
    plan_file: BinaryIO | None,
    html: Path | None,
    svg: Path | None,
    since: float | None,
    until: float | None,
) -> int:
    """Simulate one seed again and print what happens."""
    _check_bug(bug)
    settings = RunSettings(nodes, profile, bug, workloads)
    plan = _load_plan(seed, settings, plan_file)
    for option, file in (("--html", html), ("--svg", svg)):
        if file is not None:
            writable_path(file, default="", option=option)
    with plant(bug):
        simulation = Simulation(plan)
        Narrator(simulation, echo_text)  # It attaches itself to the simulation.
        recorder = None
        if svg is not None:
            # The recorder needs its window in advance, so an extra run finds out when the run ends.
            end = until if until is not None else simulate(plan, bug=bug).seconds
            begin = since if since is not None else max(0.0, end - DRAWN_SECONDS)
            recorder = Recorder(simulation, since=begin, until=end)
        recording = Recording(simulation)
        report = recording.run()
    echo("", "The logs at the end:", *last_logs(recording), "")
    if html is not None:
        content = page(recording, report, title=f"Replay of seed {plan.seed}")
        html.write_text(content, encoding="utf-8")
        echo(f"Replay: {html}")
    if recorder is not None and svg is not None:
        svg.write_text(recorder.svg())
        echo(f"{len(recorder.arrows)} messages drawn in {svg}")
    verdict = _format_verdict(report, settings)
    echo(f"{verdict} after {report.seconds:.2f} s, trace {report.trace_hash}")
    return _exit_status(report, settings)


@chaos.command(short_help="Find a smaller run that breaks the same promise.")
@click.argument("seed", type=int)
@_nodes
@_profile
@_bug
@_workloads
@_plan
@click.option("--tries", type=click.IntRange(min=1), default=200, show_default=True,
              help="Maximum number of simulations.")  # fmt: skip
@click.option("--out", type=FILE,
              help="File for the smaller run's plan; by default seed-SEED.json.")  # fmt: skip
def shrink(
    seed: int,
    nodes: int | None,
    profile: str | None,
    bug: str | None,
    workloads: str | None,
    plan_file: BinaryIO | None,
    tries: int,
    out: Path | None,
) -> int:
    """Remove as many faults and as much traffic as possible from the run of SEED.

    The smaller run still breaks the same promise. Its plan (the workload and the faults) is saved
    in a file that `replay --plan` reads.
    """
    _check_bug(bug)
    settings = RunSettings(nodes, profile, bug, workloads)
    plan = _load_plan(seed, settings, plan_file)
    target = writable_path(out, default=f"seed-{seed}.json", option="--out")
    first = simulate(plan, bug=bug)
    if first.verdict is not Verdict.BROKEN:
        echo(f"seed {seed} breaks no promise: {_format_verdict(first, settings)}")
        return INCONCLUSIVE
    rule = first.violations[0].rule
    try_numbers = count(1)

    def fails(candidate: Plan) -> bool:
        """Return whether *candidate* breaks the same rule, and save it if so."""
        is_broken = rule in {found.rule for found in simulate(candidate, bug=bug).violations}
        if is_broken:  # After Ctrl-C, the file has the smallest plan so far.
            _save(candidate, target)
        outcome = f"still broken, saved in {target}" if is_broken else "not broken"
        echo(f"try {next(try_numbers)}, with {len(candidate.faults)} faults: {outcome}", err=True)
        return is_broken

    _save(plan, target)
    shrunk = smaller(plan, fails, tries=tries)
    echo(f"reduced {len(plan.faults)} faults to {len(shrunk.faults)}; still broken: {rule}")
    for fault in shrunk.faults:
        echo(f"  {fault.at:.3f} s {in_words(fault, leader='the leader')}")
    command = _format_command("replay", seed, RunSettings(bug=bug, workloads=workloads))
    echo(f"  {command} --plan {target}")
    return BROKEN


def _save(plan: Plan, file: Path) -> None:
    file.write_text(json.dumps(plan.as_json()) + "\n")


def _load_plan(seed: int, settings: RunSettings, plan_file: BinaryIO | None) -> Plan:
    if plan_file is None:
        return settings.plan(seed)
    try:
        content = json.loads(plan_file.read())
        if unknown := [name for name in dict(content) if not is_setting(name)]:
            raise click.UsageError(
                f"{plan_file.name} has the unknown setting {unknown[0]!r:.200}.{_clone_advice()}"
            )
        plan = Plan.from_json(content)
        if unknown := [fault.kind for fault in plan.faults if fault.kind not in KINDS]:
            raise click.UsageError(
                f"{plan_file.name} has the unknown fault {unknown[0]!r:.200}.{_clone_advice()}"
            )
    except (ValueError, LookupError, TypeError, RecursionError) as error:
        raise click.UsageError(
            f"{plan_file.name} is not a plan that `chaos shrink` has written: {error!r:.200}"
        ) from None
    return plan


def _check_bug(name: str | None) -> None:
    if name is not None and name not in bugs():
        similar = "".join(f" Did you mean {match}?" for match in get_close_matches(name, bugs(), 1))
        raise click.UsageError(
            f"unknown bug {name!r}; `chaos simulate --bug list` lists all.{similar}"
            f"{_clone_advice()}"
        )


def _list_bugs(chosen: str) -> int:
    groups = dict.fromkeys([*COURSE_GROUPS, *sorted(bug.group for bug in bugs().values())])
    if chosen and chosen not in groups:
        raise click.UsageError(
            f"--bug: unknown group {chosen!r}; choose from {', '.join(groups)}.{_clone_advice()}"
        )
    for group in [chosen] if chosen else groups:
        group_bugs = [bug for bug in bugs().values() if bug.group == group]
        echo_heading(f"{group}:")
        echo(*(f"{bug.name:30} removes the rule: {bug.removes}" for bug in group_bugs), "")
    echo(f"`--bug list:GROUP` shows one of these groups: {', '.join(groups)}", err=True)
    return 0


def _format_effects(effects: Counter[str]) -> str:
    """Return one line that says how often each fault effect occurred, with crashes as one total."""
    crashes = {name: times for name, times in effects.items() if name.startswith(CRASH)}
    counts = [f"{times} {name}" for name, times in sorted(effects.items()) if name not in crashes]
    counts.append(f"{sum(crashes.values())} crashes at {len(crashes)} points")
    return ", ".join(counts)


def _print_report(report: Report, settings: RunSettings) -> None:
    echo(f"seed {report.plan.seed}: {_format_verdict(report, settings)}")
    if report.verdict is Verdict.HELD:
        return
    for violation in report.violations:
        echo_text(f"  {violation}")
    for verb in ("replay", "shrink"):
        echo(f"  {_format_command(verb, report.plan.seed, settings)}")


def _format_command(verb: str, seed: int, settings: RunSettings) -> str:
    options = [
        f"--{name} {value}" for name, value in settings._asdict().items() if value is not None
    ]
    return " ".join([f"quorate chaos {verb} {seed}", *options])


def _format_verdict(report: Report, settings: RunSettings) -> str:
    is_missed = report.verdict is Verdict.HELD and settings.bug is not None
    return "the planted bug has not shown" if is_missed else report.verdict


def _exit_status(report: Report, settings: RunSettings) -> int:
    held = 0 if settings.bug is None else INCONCLUSIVE
    return {Verdict.HELD: held, Verdict.BROKEN: BROKEN}.get(report.verdict, INCONCLUSIVE)
