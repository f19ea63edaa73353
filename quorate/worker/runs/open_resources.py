"""Opens and closes resources: at the start of a worker, or at their first use.

A resource is closed on the thread or asyncio task that opened it, as SQLite and task groups
require. Plain resources never run on the worker's event loop.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import logging
import threading
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any, Self

from quorate.base.errors import ResourceFailed
from quorate.client.portal import Portal
from quorate.worker.exceptions import frames_of_handler, message_of
from quorate.worker.resources import Deferred, OffersResource, Resource, offers_resource

CLOSE_SECONDS = 10.0  # How long a worker waits for each resource to close.
_UNNEEDED = (
    ". If this worker does not need it, move the resource and the tasks that use it to a module of"
    " their own. A worker whose --queues have none of that module's tasks does not open it"
)
_SESSIONS = {
    ("sqlalchemy.orm.session", "Session"),
    ("sqlalchemy.ext.asyncio.session", "AsyncSession"),
}

# The resources to open, or a mapping of each resource to the value or resource that replaces it.
Resources = Iterable[OffersResource] | Mapping[Resource[Any], object]

log = logging.getLogger(__name__)
# For the resources and runs of a worker: an event that `Worker.stop` sets.
stop_requested: contextvars.ContextVar[asyncio.Event] = contextvars.ContextVar("stop_requested")


class WorkerResources:
    """The resources of a worker. Leaving the context manager closes them, in reverse order."""

    def __init__(
        self, resources: Resources, *, on_failure: Callable[[], None], is_shared: bool = False
    ) -> None:
        """*on_failure* is called if an open resource fails, for example in a background task.

        *is_shared* says that several runs may use a value at the same time.

        Raises:
            TypeError: an item is not a resource.
        """
        items = list(resources)
        for item in items:
            if not offers_resource(item):
                raise TypeError(f"{item!r} is not a resource: decorate it with @resource")
        # What supplies each resource: itself, a `Deferred`, or a replacing resource or value.
        self._sources: dict[Resource[Any], object]
        if isinstance(resources, Mapping):
            self._sources = dict(resources.items())
        else:
            self._sources = {}
            for item in items:
                resource = item.__quorate_resource__()
                self._sources[resource] = item if type(item) is Deferred else resource
        self.deferred = {key for key, source in self._sources.items() if type(source) is Deferred}
        self.values: dict[Resource[Any], Any] = _Values(self._open_deferred)
        self._on_failure, self._is_shared = on_failure, is_shared
        self._holders: list[_Holder] = []
        self._lock = threading.Lock()  # Handlers ask for deferred resources on their threads.
        self._openings: dict[Resource[Any], concurrent.futures.Future[Any]] = {}
        self._is_closing = False

    @property
    def declared(self) -> list[Resource[Any]]:
        """The resources, in the order in which they are opened."""
        return list(self._sources)

    @property
    def replaced(self) -> list[str]:
        """The names of the resources that something else replaces."""
        changed = (key for key, source in self._sources.items() if source is not key)
        return [resource.name for resource in changed if resource not in self.deferred]

    async def open(self, *, without: Collection[Resource[Any]] = ()) -> None:
        """Open the resources that are neither open nor deferred, one after the other.

        Raises:
            ResourceFailed: one could not be opened.
        """
        self._loop = asyncio.get_running_loop()
        self._variables = contextvars.copy_context()
        for resource, source in self._sources.items():
            if resource in without or resource in self.values:
                continue
            if isinstance(source, Resource):
                self._holders.append(_Holder(source, self._on_failure, is_at_start=True))
                self._offer(resource, await self._holders[-1].opened())
            elif resource not in self.deferred:
                self.values[resource] = source

    def _open_deferred(self, resource: Resource[Any]) -> Any:
        """Wait until the resource is open. If that fails, the next call tries again."""
        with self._lock:
            if resource not in self.deferred or self._is_closing:
                raise KeyError(resource)
            opening = self._openings.get(resource)
            if opening is None or (opening.done() and opening.exception()):
                # The resource outlives the run, so it must not keep the run's context variables.
                opening = self._variables.copy().run(self._begin_opening, resource)
                self._openings[resource] = opening
        if resource.is_async and not opening.done() and asyncio._get_running_loop() is self._loop:
            raise ResourceFailed(
                f"the async resource {resource.name} is not open yet, and an async handler cannot"
                " wait for it: import it by name in the handler's module, so that the worker opens"
                " it at its start"
            )
        if error := opening.exception():
            if resource.is_async:
                raise error  # `_Holder` has made it a `ResourceFailed` already.
            raise _failure(resource, "could not be opened", error)
        self._offer(resource, opening.result())
        return opening.result()

    def _offer(self, resource: Resource[Any], value: object) -> None:
        if self._is_shared and _is_session(value):
            raise ResourceFailed(
                f"the resource {resource.name} yields a database session, so one task's rollback or"
                " commit would also be that of the others: yield a sessionmaker, and open a session"
                " in each handler"
            )
        self.values[resource] = value

    def _begin_opening(self, resource: Resource[Any]) -> concurrent.futures.Future[Any]:
        # A plain resource opens without the event loop, because the caller may be blocking that.
        thread = None if resource.is_async else _OnThread(resource)
        holding = asyncio.run_coroutine_threadsafe(self._hold(resource, thread), self._loop)
        return holding if thread is None else thread.opened

    async def _hold(self, resource: Resource[Any], thread: _OnThread | None) -> Any:
        """Keep a deferred resource open until the worker ends, and return its value."""

        def on_failure() -> None:
            if holder.has_opened:
                self._on_failure()
            elif holder in self._holders:  # Only the run fails, and the worker goes on.
                self._holders.remove(holder)

        holder = _Holder(resource, on_failure, thread)
        self._holders.append(holder)
        return await holder.opened()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, _kind: object, error: BaseException | None, _frames: object) -> None:
        with self._lock:
            self._is_closing = True
        holders, self._holders = self._holders, []
        for holder in reversed(holders):
            await holder.close()
        failures = [holder.failure for holder in holders if holder.failure is not None]
        if failures and error is None:
            raise failures[0]


class ProcessResources(dict[Resource[Any], Any]):
    """The resources of a handler's process. Each is opened when a handler first asks for it."""

    def __init__(self, replaced: Collection[str]) -> None:
        """*replaced* names the resources that the worker replaces. They are never opened."""
        self._replaced = replaced
        self._lock = threading.RLock()  # A handler may use several threads.
        self._closing = contextlib.ExitStack()
        self._portal = Portal("quorate-resources")  # Its loop holds the async resources.

    def __missing__(self, resource: Resource[Any]) -> Any:
        if resource.name in self._replaced:
            raise ResourceFailed(
                f"the resource {resource.name} is replaced, and a handler's process cannot get"
                " the replacement: run the handler without process=True"
            )
        with self._lock:
            if resource not in self:
                # The resource outlives the run, so it must not keep the run's context variables.
                variables = contextvars.Context()
                self[resource] = variables.run(self._open, resource, variables)
            return self[resource]

    def close(self) -> None:
        """Close the resources, in reverse order."""
        self._closing.close()

    def _open(self, resource: Resource[Any], variables: contextvars.Context) -> Any:
        if resource.is_async:
            holder, value = self._portal.run(_hold(resource))
            self._closing.callback(lambda: self._portal.run(holder.close()))
            return value
        try:
            manager = resource.manager()
            value = manager.__enter__()
        except Exception as error:
            raise _failure(resource, "could not be opened", error) from error
        self._closing.callback(variables.run, _exit, resource, manager)
        return value


class _Values(dict[Resource[Any], Any]):
    """The values of the open resources. It calls *get_missing* for any other."""

    def __init__(self, get_missing: Callable[[Resource[Any]], Any]) -> None:
        self._get_missing = get_missing

    def __missing__(self, resource: Resource[Any]) -> Any:
        return self._get_missing(resource)


class _Holder:
    """One resource, and the asyncio task that opens it, keeps it open and closes it."""

    def __init__(
        self,
        resource: Resource[Any],
        on_failure: Callable[[], None],
        thread: _OnThread | None = None,
        *,
        is_at_start: bool = False,
    ) -> None:
        """*thread* has already begun to open the resource."""
        self._advice = _UNNEEDED if is_at_start and not resource.is_outbox else ""
        self.failure: ResourceFailed | None = None
        self._resource = resource
        self._on_failure = on_failure
        self._value: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self._may_close = asyncio.Event()
        self._task = asyncio.create_task(self._keep(thread))

    @property
    def has_opened(self) -> bool:
        return self._value.done()

    async def opened(self) -> Any:
        await asyncio.wait((self._value, self._task), return_when=asyncio.FIRST_COMPLETED)
        if self._value.done():
            return self._value.result()
        raise self.failure or ResourceFailed(f"the resource {self._resource.name} was cancelled")

    async def close(self) -> None:
        self._may_close.set()
        if not self._value.done():
            self._task.cancel()
        seconds = CLOSE_SECONDS + self._resource.extra_close_seconds
        _, running = await asyncio.wait([self._task], timeout=seconds)
        if running:
            name = self._resource.name
            log.warning("the resource %s did not close within %g s", name, seconds)
            self._task.cancel()

    async def _keep(self, thread: _OnThread | None) -> None:
        resource = self._resource
        try:
            manager = resource.manager() if resource.is_async else (thread or _OnThread(resource))
            async with manager as value:
                self._value.set_result(value)
                await self._may_close.wait()
        except (Exception, SystemExit) as error:  # noqa: BLE001 - The user's code may raise any.
            if self._may_close.is_set():
                _log(resource, "could not be closed", error)
                return
            what = "failed" if self._value.done() else "could not be opened"
            _log(resource, what, error)
            self.failure = _failure(resource, what, error, "" if self.has_opened else self._advice)
            self._on_failure()


async def _hold(resource: Resource[Any]) -> tuple[_Holder, Any]:
    holder = _Holder(resource, lambda: None)
    return holder, await holder.opened()


class _OnThread:
    """Opens a plain resource at once, on a daemon thread, which does not delay an exit.

    The end of its context closes the resource on the same thread.
    """

    def __init__(self, resource: Resource[Any]) -> None:
        self.opened: concurrent.futures.Future[Any] = concurrent.futures.Future()
        self._closed: concurrent.futures.Future[None] = concurrent.futures.Future()
        for future in (self.opened, self._closed):
            future.set_running_or_notify_cancel()  # From now on, nothing can cancel it.
        self._may_close = threading.Event()
        run = contextvars.copy_context().run
        threading.Thread(
            target=run, args=(self._keep, resource), name=resource.name, daemon=True
        ).start()

    async def __aenter__(self) -> Any:
        try:
            return await asyncio.wrap_future(self.opened)
        except BaseException:
            self._may_close.set()
            raise

    async def __aexit__(self, _kind: object, error: BaseException | None, _frames: object) -> None:
        self._may_close.set()
        if error is None:
            await asyncio.wrap_future(self._closed)

    def _keep(self, resource: Resource[Any]) -> None:
        try:
            with resource.manager() as value:
                self.opened.set_result(value)
                self._may_close.wait()
        except BaseException as error:  # noqa: BLE001 - It is raised again on the event loop.
            (self._closed if self.opened.done() else self.opened).set_exception(error)
        else:
            self._closed.set_result(None)


def _is_session(value: object) -> bool:
    """By its real class, so that a test's mock is none."""
    return any((kind.__module__, kind.__name__) in _SESSIONS for kind in type(value).__mro__)


def _exit(resource: Resource[Any], manager: Any) -> None:
    try:
        manager.__exit__(None, None, None)
    except Exception as error:  # noqa: BLE001 - The other resources must still be closed.
        _log(resource, "could not be closed", error)


def _log(resource: Resource[Any], what: str, error: BaseException) -> None:
    raised = (type(error), error, frames_of_handler(error))
    log.error("the resource %s %s", resource.name, what, exc_info=raised)


def _failure(
    resource: Resource[Any], what: str, error: BaseException, advice: str = ""
) -> ResourceFailed:
    reason = f"{type(error).__name__}: {message_of(error)}"
    failure = ResourceFailed(f"the resource {resource.name} {what}: {reason}{advice}")
    failure.__cause__ = error
    return failure
