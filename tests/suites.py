"""The seven suites. Every test belongs to exactly one, and `pytest --suite=NAME,NAME` selects them.

The closest marker decides: that of the case, the function, the module, and then the folder. So the
quick test of an integration is marked `slow`, in a module or folder of the suite `integration`.

With `QUORATE_TEST_SHARD=2/3`, pytest runs only the second of every three selected tests.
"""

from __future__ import annotations

import os
import re

import pytest

QUICK = "quick"  # The tests without a marker, which `make test` runs.
MARKERS = {
    "scan": "reads the source or the manual, and runs neither; `make check` runs it",
    "slow": "takes long; `.ci/run` and `make test SLOW=1` run it",
    "faults": "injects faults into real processes; `make integrations` and `make search` run it",
    "integration": "has another product or an old release, or is long; `make integrations` runs it",
    "extended": "has another system or a whole application; `make extended` runs it",
    "search": "looks for rare bugs, or takes minutes; `make search` runs it",
}
SUITES = (QUICK, *MARKERS)
FOLDERS = {
    "browser": "integration",
    "upgrade": "slow",
    "newsletter": "slow",  # An example, which cannot use our markers.
    "benchmarks": "extended",
    "docker": "integration",
}
MARKED_MODULE = re.compile(rf"^pytestmark = .*\bmark\.({'|'.join(MARKERS)})\b", re.MULTILINE)
SHARD = os.environ.pop("QUORATE_TEST_SHARD", "1/1")  # Tests that run pytest must not inherit it.


def others_in_search(first, *others):
    """The cases of a long test. All but the first belong to the suite `search`."""
    return [first, *(pytest.param(each, marks=pytest.mark.search) for each in others)]


def pytest_addoption(parser):
    parser.addoption(
        "--suite",
        default="quick,scan,slow,faults,integration,extended",
        help=f"Run only these suites, separated by commas: {', '.join(SUITES)}. By default, all "
        "but search.",
    )


def pytest_configure(config):
    for name, meaning in MARKERS.items():
        config.addinivalue_line("markers", f"{name}: {meaning}")
    for name in config.getoption("suite").split(","):
        if name not in SUITES:
            raise pytest.UsageError(f"--suite: unknown suite {name!r}; choose from {SUITES}")


def pytest_ignore_collect(collection_path, config):
    """For the quick suite, do not import folders and modules that belong to another suite."""
    if config.getoption("suite") != QUICK:
        return None
    is_other = collection_path.name in FOLDERS or (
        collection_path.match("test_*.py") and MARKED_MODULE.search(collection_path.read_text())
    )
    return True if is_other else None  # False would overrule `--ignore`.


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    wanted = config.getoption("suite").split(",")
    kept, deselected = [], []
    for item in items:
        suite = suite_of(item)
        if suite != QUICK:
            item.add_marker(suite)  # For `-m`, if the suite comes from the folder.
        (kept if suite in wanted else deselected).append(item)
    shard = shard_of(kept)
    deselected += [item for item in kept if item not in shard]
    kept = [item for item in kept if item in shard]
    config.hook.pytest_deselected(items=deselected)
    # The containers of `tests/docker` run until pytest ends, and would slow all later tests.
    items[:] = sorted(kept, key=lambda item: item.path.parent.name == "docker")


def shard_of(items):
    """Those of *items* that this run takes."""
    number, count = map(int, SHARD.split("/"))
    return set(sorted(items, key=lambda item: item.nodeid)[number - 1 :: count])


def suite_of(item):
    """The name of the suite that *item* belongs to."""
    # pytest lists the markers of a function before those of its case.
    of_case = item.callspec.marks if hasattr(item, "callspec") else ()
    marked = (each.name for each in (*of_case, *item.iter_markers()) if each.name in MARKERS)
    return next(marked, FOLDERS.get(item.path.parent.name, QUICK))
