"""Runs a test with the marker `quorate_crashes` once for each point, and reports it as one test.

The trials come first, and are not reported. Then pytest runs the test as usual, so its plugins see
nothing special. That run repeats the first fault that has broken the test, if there is one.
"""

from __future__ import annotations

import os
from collections.abc import Generator, Sequence
from types import ModuleType
from typing import NamedTuple, NoReturn, cast
from unittest import TestCase

import pytest
from _pytest.runner import runtestprotocol

from quorate.testing.crashes.points import POINTS_MAX, Broken, Point, Report
from quorate.testing.crashes.trial import Scope, Trial
from quorate.testing.pytest_plugin import CRASHES

_ARGUMENTS = ("modules", "cancels", "lost_answers", "points_max")
_NO_POINT = (
    "the crash test has no point to crash at, because no handler has run: `serve` the handlers,"
    " submit a task, and call `run_until_idle`"
)
_NOT_REPEATABLE = (
    "the test passes in one run and fails in another, both without a crash. Each run needs new"
    " state: make your fakes and your data in function-scoped fixtures"
)


class _Plan(NamedTuple):
    """The trial that pytest's own run is, and the text with which that run must fail."""

    trial: Trial
    failure: str | None = None
    is_first_failure: bool = False  # Whether an error of that run needs no further text.


_PLAN = pytest.StashKey[_Plan]()


@pytest.hookimpl(wrapper=True, trylast=True)  # The filters for warnings apply to the trials too.
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Run the trials of a crash test."""
    marker = item.get_closest_marker(CRASHES)
    if marker is None:
        return (yield)
    plan = item.stash[_PLAN] = _plan(item, marker)
    with plan.trial:
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, None, None]:
    """Let pytest's own run of a crash test fail if a trial has."""
    __tracebackhide__ = True
    plan = item.stash.get(_PLAN, None)
    if plan is None:
        return (yield)
    del item.stash[_PLAN]
    try:
        yield
    except (Exception, pytest.fail.Exception) as error:
        if plan.failure is not None and not plan.is_first_failure:
            _fail(plan.failure, error)
        if plan.trial.fault is not None:
            error.add_note(f"\n{plan.trial.fault}")
        raise
    if plan.failure is not None:
        if isinstance(getattr(item, "instance", None), TestCase):  # Its own error comes first.
            item.add_report_section("call", "crash test", plan.failure)
        _fail(plan.failure)
    if (point := item.config.getoption("quorate_crash")) and plan.trial.fault is None:
        places = ", ".join(plan.trial.visits)
        _fail(f"--quorate-crash: the test does not come to {point}, but to: {places or 'none'}")
    return None


def _fail(text: str, error: BaseException | None = None) -> NoReturn:
    """*text* replaces the message of *error*, and keeps its traceback."""
    __tracebackhide__ = True
    if error is None:
        pytest.fail(text, pytrace=False)
    raise AssertionError(text).with_traceback(error.__traceback__) from error.__cause__


def _plan(item: pytest.Item, marker: pytest.Mark) -> _Plan:
    try:
        scope, points_max = _read(item, marker)
    except ValueError as error:
        return _Plan(Trial(Scope(item.path, item.config.rootpath)), f"{CRASHES}: {error}")
    if (name := item.config.getoption("quorate_crash")) is not None:
        return _Plan(Trial(scope, Point.named(name)))
    first = Trial(scope)
    if (error_text := _try(item, first)) is not None:
        return _Plan(Trial(scope), f"{_NOT_REPEATABLE}\n\n{error_text}", is_first_failure=True)
    report = Report.planned(first.visits, points_max)
    for point in report.points:
        error_text = _try(item, trial := Trial(scope, point))
        if error_text is None and trial.dead and trial.dead_letter and not first.dead_letter:
            error_text = f"a task has become a dead letter: {trial.dead_letter!r}"
        if error_text is not None:
            is_to_blame = trial.fault and (report.broken or _try(item, Trial(scope)) is None)
            if trial.fault is None or not is_to_blame:
                return _Plan(Trial(scope), f"{_NOT_REPEATABLE}\n\n{error_text}")
            report.broken.append(Broken(point, trial.fault, error_text))
        elif trial.fault is None:
            report.unreached.append(point)
    item.user_properties.append((CRASHES, report.summary()))
    if not report.broken:
        return _Plan(Trial(scope), None if report.tried else _NO_POINT)
    test = f"{os.path.relpath(item.path)}::{item.nodeid.partition('::')[2]}"
    return _Plan(Trial(scope, report.broken[0].point), report.failure(test))


def _read(item: pytest.Item, marker: pytest.Mark) -> tuple[Scope, int]:
    given = marker.kwargs
    if unknown := [*marker.args, *(given.keys() - set(_ARGUMENTS))]:
        raise ValueError(f"unknown argument {unknown[0]!r}: it takes {'=, '.join(_ARGUMENTS)}=")
    points_max = given.get("points_max", POINTS_MAX)
    if type(points_max) is not int or points_max < 1:
        raise ValueError(f"points_max must be a whole number from 1 up, not {points_max!r}")
    modules = given.get("modules", ())
    modules = modules if isinstance(modules, list | tuple | set) else [modules]
    if not all(isinstance(each, str | ModuleType) for each in modules):
        raise ValueError(f"modules must be a list of modules or their names, not {modules!r}")
    faults = {name: given.get(name, False) for name in ("cancels", "lost_answers")}
    for name, value in faults.items():
        if type(value) is not bool:
            raise ValueError(f"{name} must be True or False, not {value!r}")
    return Scope(item.path, item.config.rootpath, list(modules), **faults), points_max


def _try(item: pytest.Item, trial: Trial) -> str | None:
    """Run the test with new function-scoped fixtures. Returns its error, unless it has passed."""
    properties = list(item.user_properties)
    with trial:
        # With its parent as the next item, all fixtures of a wider scope stay.
        reports = runtestprotocol(item, log=False, nextitem=cast("pytest.Item", item.parent))
    item.user_properties[:] = properties
    item._report_sections.clear()  # The captured output.
    if getattr(item, "cls", None) is not None:  # Like each test, each run gets a new `self`.
        vars(item).pop("_instance", None)
        vars(item).pop("_obj", None)
    return _error_in(reports)


def _error_in(reports: Sequence[pytest.TestReport]) -> str | None:
    for report in reports:
        # A test with a strict `xfail` that has passed has a plain text in place of an error.
        if not report.passed and not isinstance(report.longrepr, str):
            crash = getattr(report.longrepr, "reprcrash", None)
            return report.longreprtext if crash is None else str(crash.message)
    return None
