"""A process's connection to a cluster. All transports and backends in the process share it.

All I/O happens on one real thread. So a time limit, which raises wherever the task is, cannot
interrupt a frame. A forked process starts its own thread.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Coroutine
from functools import cache
from typing import Any, ParamSpec, TypeVar

from celery._state import get_current_worker_task
from kombu.exceptions import OperationalError

from quorate.celery.address import Address
from quorate.cluster.errors import NotCommitted, OutcomeUnknown
from quorate.gateway.client.client import Client
from quorate.gateway.client.credentials import Credentials
from quorate.gateway.client.errors import RequestRefused
from quorate.gateway.client.portal import Portal
from quorate.gateway.client.store import Bucket

P = ParamSpec("P")
T = TypeVar("T")

OUTAGES = (NotCommitted, OutcomeUnknown)

log = logging.getLogger(__name__)
_portal = Portal("quorate-celery")


class ClusterUnavailable(OperationalError):
    """No node has served a request in time. Celery treats this as a lost connection."""


class Link:
    """The client for one address."""

    def __init__(self, address: Address) -> None:
        self.address = address
        given = {
            name: getattr(address, name)
            for name in ("token", "ca_file", "client_cert", "client_key")
        }
        self.credentials = Credentials.given(**given)
        self.client = Client(address.urls, **given)

    def bucket(self, name: str) -> Bucket:
        return self.client.bucket(self.address.bucket(name))

    def keep_running(self) -> None:
        """Call it before work is started that goes on in the background."""
        _portal.start()

    def run(
        self, work: Callable[P, Coroutine[Any, Any, T]], *args: P.args, **kwargs: P.kwargs
    ) -> T:
        """Run *work* on the thread, and wait for it.

        In a task, it is repeated until an outage is over. Celery would otherwise drop the task's
        result, or the rest of its chain.

        Raises:
            OperationalError: the cluster refused a request, or is unavailable.
        """
        while True:
            try:
                return _portal.run(work(*args, **kwargs))
            except RequestRefused as error:
                raise OperationalError(str(error)) from error
            except OUTAGES as error:
                task = get_current_worker_task()
                if task is None or task.request.is_eager:
                    raise ClusterUnavailable(str(error)) from error
                log.warning("task %s waits for the cluster: %s", task.request.id, error)


link_to = cache(Link)
