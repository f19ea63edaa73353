"""A process's connection to a cluster. All transports and backends in the process share it.

All I/O of a task happens on one real thread. So a time limit, which raises wherever the task is,
cannot interrupt a frame. A forked process starts its own thread.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Coroutine, Mapping
from concurrent.futures import Future
from contextlib import nullcontext
from copy import copy
from functools import cache, partial
from typing import Any, ParamSpec, TypeVar

from celery._state import get_current_worker_task
from kombu.exceptions import OperationalError
from kombu.utils.functional import retry_over_time

from quorate.base.errors import NotCommitted, OutcomeUnknown
from quorate.celery.address import Address
from quorate.celery.messages import Object
from quorate.celery.patience import Timeouts, Watchdog, call_options
from quorate.celery.time_limits import has_function_ended, spared
from quorate.client.blocking_submissions import DirectCall
from quorate.client.client import Client
from quorate.client.credentials import Credentials
from quorate.client.errors import RequestRefused
from quorate.client.portal import Portal
from quorate.client.store import Bucket

P = ParamSpec("P")
T = TypeVar("T")

OUTAGES = (NotCommitted, OutcomeUnknown)
_POLICY = ("max_retries", "interval_start", "interval_step", "interval_max", "timeout")

log = logging.getLogger(__name__)
_portal = Portal("quorate-celery")


class ClusterUnavailable(OperationalError):
    """No node has served a request in time. Celery treats this as a lost connection."""


class Link:
    """The client for one address."""

    def __init__(self, address: Address) -> None:
        self.address = address
        options = {
            name: getattr(address, name)
            for name in ("token", "ca_file", "client_cert", "client_key")
        }
        self.credentials = Credentials.given(**options)
        self.credentials.mask_as_own()
        self.client = Client(address.urls, **options)
        self._watchdog = Watchdog(address.urls)
        self._timeouts: Timeouts | None = None

    def with_timeouts(self, timeouts: Timeouts) -> Link:
        """A copy that shares the client, and may cancel a call at any point if it times out."""
        link = copy(self)
        link._timeouts = timeouts
        return link

    def bucket(self, name: str) -> Bucket:
        return self.client.bucket(self.address.bucket(name))

    def keep_running(self) -> None:
        """Start the I/O thread. Call this before starting work that goes on in the background."""
        _portal.start()

    def submit_directly(self, task: Object, extras: Mapping[str, object]) -> DirectCall | None:
        """Try `Caller.submit_directly`. None with a timeout or in a task, which both need `run`."""
        has_timeout = call_options.get().seconds or (self._timeouts and self._timeouts.seconds)
        if has_timeout or get_current_worker_task() is not None:
            return None
        caller = self.client._callers.current().of_loop(_portal.loop_elsewhere())
        return caller.submit_directly(task, extras) if caller else None

    def begin(self, work: Coroutine[Any, Any, T]) -> Future[T]:
        """Start *work* on the I/O thread."""
        return _portal.begin(work)

    def run(
        self, work: Callable[P, Coroutine[Any, Any, T]], *args: P.args, **kwargs: P.kwargs
    ) -> T:
        """Run *work* on the I/O thread, and wait for it.

        In a task, *work* is repeated until an outage is over. Otherwise Celery would drop the
        task's result, or the rest of its chain. Only the task's function can set a timeout for it.

        Raises:
            OperationalError: the cluster refused a request, or is unavailable.
        """
        task = get_current_worker_task()
        seconds = call_options.get().seconds
        is_in_task = task is not None and not task.request.is_eager
        # After the task's function has ended, time limits must not interrupt: see `time_limits.py`.
        is_spared = is_in_task and self._timeouts is not None and has_function_ended()
        waits_out_outage = is_spared or (is_in_task and not seconds)
        attempt = partial(work, *args, **kwargs)
        if self._timeouts is not None and not waits_out_outage:
            timeouts = self._timeouts._replace(seconds=seconds) if seconds else self._timeouts
            attempt = partial(self._watchdog.run, attempt, timeouts)
        # The loop also repeats after `spared` has suppressed the exception of a time limit.
        while True:
            with spared() if is_spared else nullcontext():
                try:
                    return _portal.run(attempt())
                except RequestRefused as error:
                    raise OperationalError(str(error)) from error
                except OUTAGES as error:
                    if not waits_out_outage:
                        raise ClusterUnavailable(str(error)) from error
                    log.warning("task %s waits for the cluster: %s", task.request.id, error)


def retrying(call: Callable[[], T], policy: Mapping[str, Any] | None) -> T:
    """Repeat *call* during an outage, as a retry policy of kombu says."""
    if policy is None:
        return call()

    def pause(error: Exception, intervals: Any, _retries: int) -> float:
        seconds = float(next(intervals))
        if errback := policy.get("errback"):
            errback(error, seconds)
        return seconds

    options = {name: policy[name] for name in _POLICY if name in policy}
    result: T = retry_over_time(call, ClusterUnavailable, errback=pause, **options)
    return result


link_to = cache(Link)
