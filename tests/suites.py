"""The suites. Every test belongs to exactly one, and `pytest --suite=NAME,NAME` selects them.

The closest marker decides: that of the case, the function, the module, and then the folder. So the
gate's test of an integration is marked `slow`, in a module or folder of the suite `long`.

A run imports only the files, and collects only the functions, that have tests of its suites. It
finds these files by their text, so a marker must stand in the file of its test.
"""

from __future__ import annotations

import re
from functools import cache

import pytest

QUICK = "quick"  # `make test` runs it.
MARKERS = {
    "scan": "reads the source or the manual, and runs neither; `make check` runs it",
    "slow": "is costly, or has real processes or another product; the gate runs it",
    "long": "is a further case of a costly test, or takes minutes; `make test-long` runs it",
    "faults": "injects faults into real processes; `make test-long` and `make search` run it",
    "systems": "needs another system, such as Wine or Kubernetes; `make test-systems` runs it",
    "search": "repeats a test with more seeds; `make search` runs it",
}
SUITES = (QUICK, *MARKERS)
# The suites of tests without a marker. In all other places, they are `slow`.
FOLDERS = {
    "tests/base": QUICK,
    "tests/client": QUICK,
    "tests/cluster/state_machine": QUICK,
    "tests/conversion": QUICK,
    "tests/gateway": QUICK,
    "tests/protocol": QUICK,
    "tests/scenarios": QUICK,
    "tests/worker": QUICK,
    "tests/test_seed.py": QUICK,  # One cluster of real processes.
    "tests/benchmarks": "long",
    "tests/browser": "long",
    "tests/docker": "long",
    "examples/newsletter": "long",  # An example cannot use our markers.
}
MARKER = re.compile(rf"\bmark\.({'|'.join(MARKERS)})\b")
MODULE_MARKERS = re.compile(r"^pytestmark = (?:\[\n(?: .*\n)+|.*)", re.MULTILINE)


def pytest_addoption(parser):
    parser.addoption(
        "--suite",
        default="quick,scan,slow,long,faults,systems",
        help=f"Run only these suites, separated by commas: {', '.join(SUITES)}. By default, all "
        "but search.",
    )


def pytest_configure(config):
    for name, meaning in MARKERS.items():
        config.addinivalue_line("markers", f"{name}: {meaning}")
    for name in _wanted(config):
        if name not in SUITES:
            raise pytest.UsageError(f"--suite: unknown suite {name!r}; choose from {SUITES}")


def pytest_ignore_collect(collection_path, config):
    """Import no file, and no folder's `conftest.py`, for the tests of other suites."""
    # False would overrule `--ignore`.
    return None if _wanted(config) & suites_in(collection_path) else True


@pytest.hookimpl(tryfirst=True)
def pytest_pycollect_makeitem(collector, name, obj):
    """Make no items of a function that has only tests of other suites."""
    if collector.istestfunction(obj, name):
        return None if _wanted(collector.config) & _suites_of_function(obj, collector) else []
    return None


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    wanted = _wanted(config)
    if hidden := [item.nodeid for item in items if not _can_be_found(item)]:
        raise pytest.UsageError(
            f"no check would find {', '.join(hidden)}: write the suite's marker in the test's own "
            "file, on the module, on the function, or in the function's `parametrize`"
        )
    kept, deselected = [], []
    for item in items:
        suite = suite_of(item)
        if suite != QUICK:
            item.add_marker(suite)  # For `-m`, if the suite comes from the folder.
        (kept if suite in wanted else deselected).append(item)
    config.hook.pytest_deselected(items=deselected)
    # The containers of `tests/docker` run until pytest ends, and would slow all later tests.
    items[:] = sorted(kept, key=lambda item: item.path.parent.name == "docker")


def suite_of(item):
    """The name of the suite that *item* belongs to."""
    # pytest lists the markers of a function before those of its case.
    of_case = item.callspec.marks if hasattr(item, "callspec") else ()
    return _closest([*of_case, *item.iter_markers()], item.path)


@cache
def suites_in(path):
    """The suites of which a file or a folder may have tests."""
    if path.is_dir():
        return {suite for file in path.rglob("test_*.py") for suite in suites_in(file)}
    if not path.match("test_*.py"):
        return set()
    text = path.read_text()
    of_module = MARKER.search("".join(MODULE_MARKERS.findall(text)))
    return {*MARKER.findall(text), *([] if of_module else [_suite_of_place(path)])}


def _can_be_found(item):
    return suite_of(item) in suites_in(item.path) & _suites_of_function(item.obj, item.parent)


def _suites_of_function(function, parent):
    marks = [*getattr(function, "pytestmark", ()), *parent.iter_markers()]
    cases = (case for mark in marks if mark.name == "parametrize" for case in mark.args[1])
    of_cases = (mark.name for case in cases for mark in getattr(case, "marks", ()))
    return {_closest(marks, parent.path), *of_cases}


def _closest(marks, path):
    marked = (each.name for each in marks if each.name in MARKERS)
    return next(marked, None) or _suite_of_place(path)


@cache
def _suite_of_place(path):
    places = (path, *path.parents)
    return next((FOLDERS[name] for name in FOLDERS if any(p.match(name) for p in places)), "slow")


def _wanted(config):
    return set(config.getoption("suite").split(","))
