"""`assert_replays`: a regression test from a file of `quorate task ID --export FILE`."""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Collection, Coroutine, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from types import ModuleType
from typing import Any, TypeVar

from quorate.base.errors import ConfigurationError
from quorate.base.values.step_values import StepKind
from quorate.cli.checking.exports import read_export
from quorate.cli.checking.findings import LEVELS, is_accepted
from quorate.cli.checking.judging import can_start, judge_data, judge_steps
from quorate.cli.checking.local_run import LocalRun, Program
from quorate.client.read_only import read_only
from quorate.conversion.encryption.envelopes import decrypt
from quorate.worker.handler import Handler
from quorate.worker.loading.handlers import by_type, handlers_in
from quorate.worker.outcomes import Completed, Failed
from quorate.worker.resources import Resource

T = TypeVar("T")

_FAILING = [kind for kind, level in LEVELS.items() if level != "note" or kind == "fails"]


def assert_replays(
    file: str | os.PathLike[str],
    *served: Handler[..., Any] | ModuleType | str,
    resources: Mapping[Resource[Any], Any] | None = None,
    accept: Collection[str] = (),
    run_from: str | None = None,
) -> Any:
    """Assert that the handlers, or those of the modules, can go on with an exported task.

    It runs no plain task and no middleware, and without *run_from* no step. *resources* has the
    values for `context.get`. *accept* lists findings to ignore, as `KIND` or `KIND:TYPE`.

    With *run_from*, it ignores that saved step and all later ones, and **runs their functions, with
    real effects**. It then returns the workflow's result as a plain value, or None if the workflow
    must wait for a child, a sleep or a signal.

    Raises:
        AssertionError: `quorate check` would report a problem or could not check the task, the
            code between steps raises an exception of its own, or the run from a step fails.
        ConfigurationError: the file is not a whole export, *accept* has an unknown kind, or
            *run_from* is not the saved step of a function.
    """
    __tracebackhide__ = True
    accepted = _checked([accept] if isinstance(accept, str) else accept)
    saved = read_export(file) if run_from is None else read_export(file).before(run_from)
    modules = [item for item in served if isinstance(item, ModuleType | str)]
    named = [item for item in served if not isinstance(item, ModuleType | str)]
    program = Program(by_type([*named, *handlers_in(modules).values()]), resources or {})
    findings = judge_data(program, saved.task)
    run = None
    if saved.is_workflow and can_start(findings):
        with _without_logs():
            of_steps, run = _on_thread(judge_steps(program, saved))
        findings += of_steps
    if lines := "".join(
        f"\n  {line}"
        for finding in findings
        if finding.kind in _FAILING and not is_accepted(finding.kind, saved.task["type"], accepted)
        for line in finding.lines()
    ):
        cause = None if run is None else run.error
        raise AssertionError(f"the task in {file} does not replay:{lines}") from cause
    if run_from is None:
        return None
    if run is None or all(start.step.kind != StepKind.FUNCTION for start in run.starts):
        raise ConfigurationError(f"run_from={run_from!r} would run no function of the task")
    run = LocalRun(program, saved, runs_functions=True)
    _on_thread(run.run())
    if isinstance(run.outcome, Failed):
        text = f"the task in {file} fails when it runs from {run_from!r}: {run.outcome.error}"
        raise AssertionError(text) from run.error  # noqa: TRY004 - It is the test that fails.
    return decrypt(run.outcome.result) if isinstance(run.outcome, Completed) else None


def _checked(accepted: Collection[str]) -> Collection[str]:
    for entry in accepted:
        if entry.partition(":")[0] not in _FAILING:
            raise ConfigurationError(
                f"accept: {entry!r} must begin with one of: {', '.join(_FAILING)}"
            )
    return accepted


def _on_thread(work: Coroutine[Any, Any, T]) -> T:
    """Run *work* read-only on another thread, because the test's may have a running event loop."""
    with read_only("a replay changes nothing"), ThreadPoolExecutor(1) as thread:
        return thread.submit(asyncio.run, work).result()


@contextmanager
def _without_logs() -> Iterator[None]:
    """Turn logging off, because a dry run would log a saved failure as if it were new."""
    before = logging.root.manager.disable
    logging.disable()
    try:
        yield
    finally:
        logging.disable(before)
