"""The tasks of `prefetching.py`. This file must also work with the last release."""

import time

from quorate import task


@task("empty")
def empty() -> None:
    pass


@task("nap")
def nap() -> float:
    """Return when the run has started."""
    started = time.time()
    time.sleep(0.08)
    return started
