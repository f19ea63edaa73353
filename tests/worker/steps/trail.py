"""What the tests of steps share: a record of calls that works across processes, and shortcuts."""

from __future__ import annotations

from pathlib import Path


def note(trail: str, word: str) -> str:
    with Path(trail).open("a") as file:
        file.write(f"{word}\n")
    return word


def noted(trail):
    return Path(trail).read_text().split() if Path(trail).exists() else []


def statuses(handle):
    return {step["name"]: step["status"] for step in handle.steps()}


def settle(cluster):
    cluster.run_until_idle(raise_failures=False, timeout=30)


def started(cluster, handler, *others, **options):
    """Serve the handlers, submit the first, and wait until nothing more is due."""
    cluster.serve(handler, *others, **options)
    handle = handler.submit()
    settle(cluster)
    return handle
