"""`assert_replays`: a regression test from a file of `quorate task ID --export FILE`."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from types import ModuleType
from typing import Any

from quorate.gateway.client.read_only import read_only
from quorate.node.checking.exports import read_export
from quorate.node.checking.findings import LEVELS
from quorate.node.checking.judging import can_start, judge_data, judge_steps
from quorate.node.checking.local_run import Program
from quorate.node.worker.loading.handlers import by_type, handlers_in
from quorate.node.worker.resources import Resource
from quorate.node.worker.tasks import Handler


def assert_replays(
    file: str | os.PathLike[str],
    *served: Handler[..., Any] | ModuleType,
    resources: Mapping[Resource[Any], Any] | None = None,
) -> None:
    """Assert that the handlers, or those of the modules, can go on with an exported task.

    It runs no step, no plain task and no middleware. *resources* has the values for `context.get`.

    Raises:
        AssertionError: `quorate check` would report a problem or could not check the task, or the
            code between steps raises an exception of its own.
        ConfigurationError: the file is not a whole export.
    """
    __tracebackhide__ = True
    saved = read_export(file)
    modules = [each for each in served if isinstance(each, ModuleType)]
    named = [each for each in served if not isinstance(each, ModuleType)]
    program = Program(by_type([*named, *handlers_in(modules).values()]), resources or {})
    findings, run = judge_data(program, saved.task), None
    if saved.is_workflow and can_start(findings):
        # On a thread, because the test may have a running event loop.
        with read_only("a replay changes nothing"), ThreadPoolExecutor(1) as thread:
            of_steps, run = thread.submit(asyncio.run, judge_steps(program, saved)).result()
        findings += of_steps
    wrong = [each for each in findings if LEVELS[each.kind] != "note" or each.kind == "fails"]
    if wrong:
        lines = "".join(f"\n  {each.kind}: {each.text}" for each in wrong)
        cause = None if run is None else run.error
        raise AssertionError(f"the task in {file} does not replay:{lines}") from cause
