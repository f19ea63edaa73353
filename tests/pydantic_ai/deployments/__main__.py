"""Try generated deployments: `python -m tests.pydantic_ai.deployments --deployments 2000`."""

import argparse
import gc
import itertools
import logging
import sys
import time
from collections import Counter

from tests.pydantic_ai.deployments import trial

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--deployments", type=int, default=2_000)
parser.add_argument("--seed", type=int, default=0, help="that of the first chat")
arguments = parser.parse_args()
logging.disable()
gc.freeze()

counts = Counter()
for seed in itertools.count(arguments.seed):
    ended = trial.run(seed)
    counts += ended.counts + Counter(chats=1, faulty=bool(ended.ledger.faults))
    if ended.ledger.faults:
        sys.stdout.write("\n".join([*ended.ledger.lines, f"FAULTS: {ended.ledger.faults}\n\n"]))
    if counts["deployments"] >= arguments.deployments:
        break
sys.stdout.write(f"{dict(sorted(counts.items()))} in {time.process_time():.0f} s of CPU\n")
sys.exit(bool(counts["faulty"]))
