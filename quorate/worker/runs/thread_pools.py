"""Follows the jobs that runs give to a `ThreadPoolExecutor`, and passes their origin on to them.

Python passes no context variables to a pool, so this module wraps its method `submit`. It passes on
only the origin. Plain threads get none: one that a run starts may go on to serve other tenants.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from quorate.client.current_run import current_run, origin_fields, pooled_origin
from quorate.worker.runs.wrapped_methods import Method, WrappedMethod
from quorate.worker.steps.running.functions import running_function

# These clean up on the thread of a pool, after each job that a run has given to it.
after_each_job: set[Callable[[], None]] = set()
_runs_by_job: dict[Future[Any], object] = {}  # For each unfinished job, the `Context` of its run.


def unfinished_job(context: object) -> Future[Any] | None:
    """A job of the run of *context*, such as a call of `asyncio.to_thread`, that has not ended."""
    jobs = _runs_by_job.copy().items()  # Other threads change the table.
    return next((job for job, run in jobs if run is context and not job.done()), None)


def _wrap(original: Callable[..., Future[Any]]) -> Method:
    @functools.wraps(original)
    def submit(
        pool: ThreadPoolExecutor, work: Callable[..., Any], /, *args: Any, **kwargs: Any
    ) -> Future[Any]:
        origin = origin_fields()
        if origin and not _has_interpreters(pool):
            work = functools.partial(_call, origin, work)
        job = original(pool, work, *args, **kwargs)
        if (run := current_run.get()) is not None:
            _runs_by_job[job] = run
            job.add_done_callback(_runs_by_job.pop)
        if (attempt := running_function.get()) is not None:
            attempt.jobs.add(job)
            job.add_done_callback(attempt.jobs.discard)
        return job

    return submit


POOL_SUBMIT = WrappedMethod(ThreadPoolExecutor, "submit", _wrap)  # It changes nothing outside runs.


def _has_interpreters(pool: ThreadPoolExecutor) -> bool:
    """Another interpreter would have to import this module, and cannot."""
    return any(base.__name__ == "InterpreterPoolExecutor" for base in type(pool).__mro__)


def _call(origin: Mapping[str, str], work: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    token = pooled_origin.set(origin)
    try:
        return work(*args, **kwargs)
    finally:
        pooled_origin.reset(token)
        for clean_up in tuple(after_each_job):
            clean_up()
