"""Finds and records a scenario for each planted bug that has none, or whose scenario has failed.

Each round tries one scenario for all bugs that remain. The first rounds are the cheapest, and bugs
that are found in the same round share the run without a bug. The table is saved as the hunt goes.
"""

import argparse
import gc
import multiprocessing
import os
import re
import signal
import sys
from collections import defaultdict
from contextlib import ExitStack, contextmanager, suppress
from functools import cache, lru_cache
from itertools import count, islice
from pathlib import Path
from typing import NamedTuple

from quorate.chaos.simulation.bugs.catalogue import bugs, plant
from quorate.chaos.simulation.bugs.patching import constant, replace
from quorate.chaos.simulation.invariants.entries import apply_entry
from quorate.chaos.simulation.runner import Simulation
from quorate.chaos.simulation.workload_catalogue import load_workloads
from quorate.cluster.codec import unpack_entry
from quorate.cluster.state_machine.machine import StateMachine
from tests.chaos.simulation.bug_scenarios import (
    HUNT,
    TABLE,
    Faults,
    Record,
    Scenario,
    cases,
    read_table,
    write_table,
)

ROUNDS = 200
LENGTHS_SECONDS = (3, 6, 12)
RUN_CPU_SECONDS_MAX = 30  # With some bugs, a run never ends.
GROUP_CASES_MAX = 60  # The table is saved after each group.
SCREENED_CASES_MIN = 3  # For fewer cases, screening costs more than it saves.
# A node that fails with one of these shows that the bug's patch no longer fits the source.
STALE_PATCH = re.compile(r"TypeError|NameError|(?<!'NoneType' object )has no attribute")


class Round(NamedTuple):
    """A scenario to try."""

    scenario: Scenario
    # Whether to try only the bugs that change the state machine's results for the log of the run
    # without a bug. Applying that log takes a small part of the time of a run.
    is_screened: bool = False


def rounds():
    """The rounds, without end. Screened ones come first, so that few bugs need the others."""
    yield Round(Scenario(0, Faults.NONE, seconds=3), is_screened=True)
    yield Round(Scenario(0, Faults.NONE), is_screened=True)
    yield Round(Scenario(0, Faults.NONE, seconds=3))
    yield Round(Scenario(0, Faults.RESTARTS, seconds=6))
    for seed in count():
        yield Round(Scenario(seed + 1, Faults.NONE), is_screened=True)
        yield Round(Scenario(seed, Faults.DRAWN))


class Hunt:
    """The table in *file*, which changes with each trial."""

    def __init__(self, file, pool):
        self._file, self._pool = file, pool
        known = set(cases())
        self.table = {case: each for case, each in read_table(file).items() if case in known}
        write_table(self.table, file)

    def try_out(self, scenarios, *, is_screened=False):
        """Run each case in its scenario. Record those that are found, and drop the others."""
        groups = defaultdict(list)  # The cases of a group share a process, and the run without bug.
        for case, scenario in scenarios.items():
            groups[scenario, case.profile].append(case)
        jobs = [
            (scenario, group[start : start + GROUP_CASES_MAX], is_screened)
            for (scenario, _), group in groups.items()
            for start in range(0, len(group), GROUP_CASES_MAX)
            if len(group) >= SCREENED_CASES_MIN or not is_screened
        ]
        for results in self._pool.imap_unordered(_try_group, jobs):
            for case, scenario, rules in results:
                self._note(case, scenario, rules)
            write_table(self.table, self._file)

    def _note(self, case, scenario, rules):
        record = self.table.get(case)
        if rules and not (record and record.rule in rules):
            self.table[case] = Record(scenario, rules[0])
            _say(f"{case}: {rules[0]}")
        elif record and not rules:
            del self.table[case]
            _say(f"{case}: its scenario has stopped working")


def _try_group(job):
    scenario, group, is_screened = job
    return [(case, *_try_case(case, scenario, is_screened)) for case in group]


def _try_case(case, scenario, is_screened):
    """The scenario that was run, and the rules that it breaks with the bug, but not without."""
    try:
        if is_screened:
            if (seconds := _first_effect_seconds(case, scenario)) is None:
                return scenario, []
            scenario = _shortened(scenario, seconds)
        with _time_limit():
            violations = scenario.violations(case.profile, case.checker, bug=case.bug)
    except (Exception, KeyboardInterrupt) as error:  # noqa: BLE001 - Another round may show it.
        _say(f"{case}: {scenario} ended with {error!r:.200}")
        return scenario, []
    if stale := next(filter(STALE_PATCH.search, violations.values()), None):
        _say(f"{case}: its patch may be stale: {stale:.300}")
        return scenario, []
    is_found = violations and _holds(scenario, case.profile, case.checker)
    return scenario, [*violations] if is_found else []


def _shortened(scenario, effect_seconds):
    """End soon after the effect. With few different lengths, bugs still share their scenarios."""
    lengths = (each for each in LENGTHS_SECONDS if each > effect_seconds + 1)
    return scenario._replace(seconds=next(lengths, None))


def _first_effect_seconds(case, scenario):
    """The time of the first entry whose result the bug changes; None if it changes none."""
    entries, results = _correct_results(scenario, case.profile)
    with plant(case.bug), _time_limit():
        machine = StateMachine()
        for (index, applied), result in zip(entries, results, strict=True):
            with suppress(Exception):
                if apply_entry(machine, index, applied) == result:
                    continue
            return unpack_entry(applied.command).cluster_time_ms / 1_000
    return None


@lru_cache(maxsize=1)
def _correct_results(scenario, profile):
    with ExitStack() as stack:
        # Only the log is needed, and the checks after the run take half of its time.
        replace(stack, Simulation, "_findings", constant([]))
        replace(stack, Simulation, "_run_checkers", constant(None))
        simulation = Simulation(scenario.plan(profile))
        simulation.run_quietly()
    entries = [each for each in sorted(simulation.judge.ledger.items()) if each[1].command]
    machine = StateMachine()
    return entries, [apply_entry(machine, *each) for each in entries]


@cache
def _holds(scenario, profile, checker):
    violations = scenario.violations(profile, checker)
    if violations:
        _say(f"WITHOUT A BUG, {scenario} of the profile {profile} breaks {violations}")
    return not violations


@contextmanager
def _time_limit():
    """Raise KeyboardInterrupt if the time is over, because asyncio catches other exceptions."""
    signal.signal(signal.SIGVTALRM, signal.default_int_handler)
    signal.setitimer(signal.ITIMER_VIRTUAL, RUN_CPU_SECONDS_MAX, 1)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)


def _start_process():
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # The first process ends the others.
    load_workloads("tests.workloads")
    gc.freeze()  # The collection before each run then skips the modules.


def _say(line):
    print(line, flush=True)  # noqa: T201 - This is a program.


def _parse(arguments):
    parser = argparse.ArgumentParser(prog=HUNT, description=__doc__)
    parser.add_argument("bugs", nargs="*", metavar="BUG", help="by default, all bugs")
    parser.add_argument(
        "--from-round",
        type=int,
        metavar="N",
        help="continue with this round, and do not run the recorded scenarios first",
    )
    parser.add_argument("--rounds", type=int, default=ROUNDS, help="give up after this round")
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="number of processes")
    parser.add_argument("--table", type=Path, default=TABLE)
    options = parser.parse_args(arguments)
    if unknown := [name for name in options.bugs if name not in bugs()]:
        parser.error(f"unknown bug {unknown[0]!r}")
    return options


def main(arguments=None):
    """Hunt as the command line says. The exit status is 1 if a bug is left without a scenario."""
    load_workloads("tests.workloads")
    options = _parse(arguments)
    wanted = [case for case in cases() if case.bug in (options.bugs or bugs())]
    context = multiprocessing.get_context("spawn")
    # New processes keep the memory low, as in `campaign.py`.
    with context.Pool(options.jobs, _start_process, maxtasksperchild=100) as pool:
        hunt = Hunt(options.table, pool)
        if options.from_round is None:
            hunt.try_out({case: hunt.table[case].scenario for case in wanted if case in hunt.table})
        for number, (scenario, is_screened) in enumerate(islice(rounds(), options.rounds), start=1):
            missing = [case for case in wanted if case not in hunt.table]
            if missing and number >= (options.from_round or 1):
                _say(f"{len(missing)} left. After a stop, continue with --from-round {number}")
                hunt.try_out(dict.fromkeys(missing, scenario), is_screened=is_screened)
    missing = [str(case) for case in wanted if case not in hunt.table]
    _say("\n  ".join([f"Without a scenario: {len(missing)}", *missing]))
    return 1 if missing else 0


if __name__ == "__main__":
    sys.exit(main())
