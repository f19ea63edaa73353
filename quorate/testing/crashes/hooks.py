"""Runs a test with the marker `quorate_crashes` once for each point, and reports it as one test.

A *point* is a moment at which a fault can be injected (`points.py`), and a *trial* is one run of
the test with at most one fault (`trial.py`). The trials come first, and are not reported. Then
pytest runs the test as usual, so its plugins see nothing special. That reported run repeats the
first fault that broke the test, if any. So does each rerun by a plugin, with the same verdict.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Generator, Sequence
from contextlib import ExitStack
from types import ModuleType, TracebackType
from typing import Any, NamedTuple, NoReturn, cast

import pytest
from _pytest.runner import runtestprotocol

from quorate.testing.crashes.points import (
    POINTS_MAX,
    Broken,
    Point,
    Report,
    Untried,
    skipped_cleanup,
)
from quorate.testing.crashes.sources import Sources
from quorate.testing.crashes.trial import Scope, Trial
from quorate.testing.pytest_plugin import CRASHES

_SWITCHES = ("cancels", "lost_answers", "skip_cleanup")
_ARGUMENTS = ("modules", "exclude", *_SWITCHES, "points_max")
_TIMEOUT = "Failed: Timeout"  # How an error of pytest-timeout begins.
_NO_POINT = (
    "the crash test has no point to crash at, because no handler has run: `serve` the handlers,"
    " submit a task, and call `run_until_idle`"
)
_NOT_REPEATABLE = (
    "the test passes in one run and fails in another, both without a crash. Each run needs new"
    " state: make your fakes and your data in function-scoped fixtures"
)


class _Plan(NamedTuple):
    """The fault to inject in the reported run, and the text with which that run must fail."""

    scope: Scope
    failure: str | None = None
    point: Point | None = None
    # Whether the trial without a fault has failed. Its error is then reported as it is.
    is_first_failure: bool = False
    is_out_of_time: bool = False  # Whether the test must not run, because nothing would end it.


class _Unreported:
    """Stands for pytest's hooks in a trial, which must not reach the terminal or the debugger."""

    def __init__(self, hooks: Any, subtests: list[pytest.TestReport]) -> None:
        self._hooks = hooks
        self._subtests = subtests

    def __getattr__(self, name: str) -> Any:
        return getattr(self._hooks, name)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._subtests.append(report)

    def pytest_exception_interact(self, **_arguments: object) -> None:
        """Do nothing: the real hook would start the debugger, and cancel pytest-timeout's timer."""


_PLAN = pytest.StashKey[_Plan]()
_REPORTED_RUN = pytest.StashKey[ExitStack]()
_HAS_FAILED = pytest.StashKey[bool]()  # Whether a subtest of the reported run has failed.


@pytest.hookimpl(wrapper=True, trylast=True)  # The filters for warnings apply to the trials too.
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Run the trials of a crash test."""
    marker = item.get_closest_marker(CRASHES)
    if marker is None:
        return (yield)
    item.stash[_PLAN] = _plan(item, marker)
    try:
        with item.stash.setdefault(_REPORTED_RUN, ExitStack()):
            return (yield)
    finally:
        del item.stash[_PLAN]


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> Generator[None, None, None]:
    """Begin a new trial for each run that pytest or one of its plugins makes."""
    if (plan := item.stash.get(_PLAN, None)) is not None:
        item.stash[_HAS_FAILED] = False
        item.stash[_REPORTED_RUN].close()
        item.stash[_REPORTED_RUN].enter_context(Trial(plan.scope, plan.point))
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, None, None]:
    """Fail the reported run of a crash test if a trial has failed."""
    __tracebackhide__ = True
    plan, trial = item.stash.get(_PLAN, None), Trial.current
    if plan is None or trial is None:
        return (yield)
    if plan.failure is not None and plan.is_out_of_time:
        _fail(plan.failure)
    try:
        yield
    except (Exception, pytest.fail.Exception, pytest.skip.Exception) as error:
        if plan.failure is not None and not plan.is_first_failure:
            _fail(plan.failure, error)
        if trial.fault is not None:
            error.add_note(f"\n{trial.fault}")
            _drop_our_frames(error)
        raise
    # Nothing was raised, but a failed subtest may already show what broke the first trial.
    is_reported = plan.is_first_failure and item.stash[_HAS_FAILED]
    if plan.failure is not None and not is_reported:
        _fail(plan.failure)
    if plan.point is not None and trial.fault is None:
        places = ", ".join(trial.visits) or "none"
        _fail(f"--quorate-crash: the test does not come to {plan.point}, but to: {places}")
    return None


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, pytest.TestReport]:
    """Name the fault in failures of subtests and unittest, which raise no exception to pytest."""
    report: pytest.TestReport = yield
    plan, trial = item.stash.get(_PLAN, None), Trial.current
    if plan and trial and report.failed and report.when == "call":
        item.stash[_HAS_FAILED] = True
        if trial.fault is not None and trial.fault.what not in report.longreprtext:
            report.sections.append(("crash test", plan.failure or str(trial.fault)))
    return report


def _fail(text: str, error: BaseException | None = None) -> NoReturn:
    """Fail the test with *text*, and with the traceback of *error* if there is one."""
    __tracebackhide__ = True
    if error is None:
        pytest.fail(text, pytrace=False)
    _drop_our_frames(error)
    raise AssertionError(text).with_traceback(error.__traceback__) from error.__cause__


def _drop_our_frames(error: BaseException) -> None:
    """Keep Quorate's frames from burying the explanation, which pytest prints after the last."""
    errors = [error]
    for each in errors:  # The list grows by the causes.
        entries, entry, kept = [], each.__traceback__, None
        while entry is not None:
            entries.append(entry)
            entry = entry.tb_next
        for entry in reversed(entries):
            package = str(entry.tb_frame.f_globals.get("__name__")).partition(".")[0]
            if package != "quorate" and package not in sys.stdlib_module_names:
                kept = TracebackType(kept, entry.tb_frame, entry.tb_lasti, entry.tb_lineno)
        each.__traceback__ = kept
        if (cause := each.__cause__ or each.__context__) is not None and cause not in errors:
            errors.append(cause)


def _plan(item: pytest.Item, marker: pytest.Mark) -> _Plan:
    try:
        scope, points_max = _read_marker(item, marker)
    except ValueError as error:
        default_scope = Scope(Sources(item.path, item.config.rootpath))
        return _Plan(default_scope, failure=f"{CRASHES}: {error}")
    if (name := item.config.getoption("quorate_crash")) is not None:
        return _Plan(scope, point=Point.named(name))
    try:
        return _run_trials(item, scope, points_max)
    except pytest.fail.Exception as error:
        text = f"{error}\n\nThe limit applies to all runs of a crash test together."
        return _Plan(scope, text, is_out_of_time=True)


def _run_trials(item: pytest.Item, scope: Scope, points_max: int) -> _Plan:
    """Run the test without a fault to find its points, and then once for each chosen point."""
    first = Trial(scope)
    if (error_text := _run_trial(item, first)) is not None:
        return _Plan(scope, f"{_NOT_REPEATABLE}\n\n{error_text}", is_first_failure=True)
    report = Report.planned(first.visits, points_max)
    report.dead_letter, report.untried = first.dead_letter, first.untried
    report.variables = first.variables.changed
    writes = first.files.at_risk()
    for point in report.points:
        trial = Trial(scope, point)
        error_text = _run_trial(item, trial)
        report.untried |= trial.untried
        writes |= trial.files.at_risk() - first.files.of_drafts  # A fault may prevent a rename.
        has_crash_killed_task = trial.has_crashed and trial.dead_letter and not first.dead_letter
        if error_text is None and has_crash_killed_task:
            error_text = f"a task has paused or become a dead letter: {trial.dead_letter!r}"
        if error_text is not None:
            # Before the first failure is blamed on a fault, the test must pass again without one.
            is_to_blame = trial.fault and (report.broken or _run_trial(item, Trial(scope)) is None)
            if trial.fault is None or not is_to_blame:
                return _Plan(scope, f"{_NOT_REPEATABLE}\n\n{error_text}")
            if trial.skipped:
                error_text += f"\n\n{skipped_cleanup(trial.skipped)}"
            report.broken.append(Broken(point, trial.fault, error_text))
        elif trial.fault is None:
            report.unreached.append(point)
    report.untried |= {(Untried.WRITE, line) for line in writes}
    item.user_properties.append((CRASHES, report.summary()))
    if not report.broken:
        return _Plan(scope, failure=None if report.tried else _NO_POINT)
    test = f"{os.path.relpath(item.path)}::{item.nodeid.partition('::')[2]}"
    return _Plan(scope, failure=report.failure(test), point=report.broken[0].point)


def _read_marker(item: pytest.Item, marker: pytest.Mark) -> tuple[Scope, int]:
    options = marker.kwargs
    if unknown := [*marker.args, *(options.keys() - set(_ARGUMENTS))]:
        raise ValueError(f"unknown argument {unknown[0]!r}: it takes {'=, '.join(_ARGUMENTS)}=")
    points_max = options.get("points_max", POINTS_MAX)
    if type(points_max) is not int or points_max < 1:
        raise ValueError(f"points_max must be a whole number from 1 up, not {points_max!r}")
    switches = {name: options.get(name, Scope._field_defaults[name]) for name in _SWITCHES}
    for name, value in switches.items():
        if type(value) is not bool:
            raise ValueError(f"{name} must be True or False, not {value!r}")
    modules, exclude = (_modules(name, options.get(name, ())) for name in ("modules", "exclude"))
    return Scope(Sources(item.path, item.config.rootpath, modules, exclude), **switches), points_max


def _modules(argument: str, value: Any) -> list[ModuleType | str]:
    modules = list(value) if isinstance(value, list | tuple | set) else [value]
    if not all(isinstance(module, str | ModuleType) for module in modules):
        raise ValueError(f"{argument} must be a list of modules or their names, not {value!r}")
    return modules


def _run_trial(item: pytest.Item, trial: Trial) -> str | None:
    """Run the test with new function-scoped fixtures. Returns its error, but raises a timeout."""
    properties = list(item.user_properties)
    subtests: list[pytest.TestReport] = []
    hooks_for = item.session.gethookproxy
    with pytest.MonkeyPatch.context() as patch, trial:
        patch.setattr(item.session, "gethookproxy", lambda at: _Unreported(hooks_for(at), subtests))
        # With its parent as the next item, all fixtures of a wider scope stay.
        reports = runtestprotocol(item, log=False, nextitem=cast("pytest.Item", item.parent))
    item.user_properties[:] = properties
    item._report_sections.clear()  # The captured output.
    if getattr(item, "cls", None) is not None:  # Like each test, each run gets a new `self`.
        vars(item).pop("_instance", None)
        vars(item).pop("_obj", None)
    error_text = _error_in([*(report for report in subtests if report.failed), *reports])
    if error_text is not None and error_text.startswith(_TIMEOUT):
        run = "without a crash" if trial.point is None else f"for --quorate-crash={trial.point}"
        pytest.fail(f"{error_text.removeprefix('Failed: ')} That was in the run {run}.")
    return error_text


def _error_in(reports: Sequence[pytest.TestReport]) -> str | None:
    for report in reports:
        # A test with a strict `xfail` that has passed has a plain text in place of an error.
        if not report.passed and not isinstance(report.longrepr, str):
            crash = getattr(report.longrepr, "reprcrash", None)
            return report.longreprtext if crash is None else str(crash.message)
    return None
