"""Prints the transcripts of generated workflows: a line for each seed, with a digest per version.

    python -m tests.worker.steps.transcripts --released        # the content of recorded.txt
    python -m tests.worker.steps.transcripts --seeds 7 7 --full

To see what has changed, compare the output of `--full` with and without `--released`.
"""

from __future__ import annotations

import argparse
import gc
import hashlib
import logging
import os
import sys
import tempfile
import warnings
from pathlib import Path

from tests.upgrade.released import LAST, unpack
from tests.worker.steps.transcripts.virtual_time import serialize_threads

VERSIONS = (1, 2, 3, 4, 5)


def print_transcripts(first, last, *, is_full):
    serialize_threads()
    from tests.worker.steps.transcripts.playing import Player  # noqa: PLC0415 - After that.

    logging.disable()
    warnings.simplefilter("ignore")
    sys.unraisablehook = lambda _error: None  # Branches outlive their loop.
    gc.disable()  # A collection closes generators, so it must not come during a run.
    player = Player()
    for seed in range(first, last + 1):
        texts = [player.transcript(version, seed) for version in VERSIONS]
        digests = (hashlib.sha256(each.encode()).hexdigest()[:8] for each in texts)
        print(seed, *(texts if is_full else digests), flush=True)  # noqa: T201
        gc.collect(0)


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--seeds", type=int, nargs=2, default=(1, 300), metavar=("FIRST", "LAST"))
    parser.add_argument("--full", action="store_true", help="print the texts, not their digests")
    parser.add_argument("--released", action="store_true", help="run the code of the last release")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        if options.released:
            sys.path.insert(0, str(unpack(LAST, Path(directory))))
        print_transcripts(*options.seeds, is_full=options.full)
        executor = sys.modules["quorate.worker.executor"]
        assert executor.__file__.startswith(directory) == options.released


if __name__ == "__main__":
    main()
    os._exit(0)  # Threads may still wait for their turn.
