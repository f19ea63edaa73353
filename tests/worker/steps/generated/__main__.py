"""Judges generated workflows: `python -m tests.worker.steps.generated --workflows 10000`.

It prints each failure, and then its counts. To repeat a failure, give `--seed N --programs 1`.
"""

from __future__ import annotations

import argparse
import gc
import sys
import time
from dataclasses import replace

from tests.worker.steps.generated.advice import BillingTrials
from tests.worker.steps.generated.outages import OutageTrials
from tests.worker.steps.generated.programs import KINDS
from tests.worker.steps.generated.trials import Report, Settings, run_trials


def freeze_survivors(phase, collection):
    """All ledgers stay. A full collection would soon stop the node for longer than its timeouts."""
    if phase == "stop" and collection["generation"] == 2:
        gc.freeze()


def run_in_turns(settings, report, kind):
    """Each erasure takes a snapshot on the node's loop, so no cluster may grow large."""
    counts = report.counts
    while counts["workflows"] < settings.workflows and counts["programs"] != settings.programs:
        turn = replace(
            settings,
            seed=settings.seed + counts["programs"],
            programs=settings.programs and settings.programs - counts["programs"],
            workflows=min(settings.workflows - counts["workflows"], 300),
        )
        run_trials(turn, report, kind)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--workflows", type=int, default=10_000, help="begin no program after this many workflows")
    add("--programs", type=int, help="run at most this many programs")
    add("--seed", type=int, default=1, help="the seed of the first program")
    add("--points", type=int, help="interrupt each program at only this many points")
    add("--without", nargs="+", default=(), choices=sorted(KINDS), help="statements to leave out")
    add("--only-mending", action="store_true", help="run only the plans with an operator")
    add("--billing", action="store_true", help="run billing runs, mended as the commands advise")
    add("--outages", action="store_true", help="run billing runs with default attempts and bugs")
    add("--at-once", type=int, default=Settings.at_once, help="how many workflows run at a time")
    add("--patience-seconds", type=float, default=60, help="how long a workflow may stand still")
    options = vars(parser.parse_args())
    kinds = KINDS.difference(options.pop("without"))
    kind = BillingTrials if options.pop("billing") else None
    kind = OutageTrials if options.pop("outages") else kind

    gc.callbacks.append(freeze_survivors)
    began = time.monotonic()
    report = Report(on_failure=lambda text: print(text, end="\n\n", flush=True))  # noqa: T201
    try:
        run_in_turns(Settings(kinds=kinds, **options), report, kind)
    finally:
        times = f"{time.monotonic() - began:>9.0f} seconds, {time.process_time():.0f} of CPU"
        sys.stdout.write(f"{report.text(failures=0)}\n{times}\n")
    return 1 if report.failures else 0


if __name__ == "__main__":
    sys.exit(main())
