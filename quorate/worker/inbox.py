"""`Inbox`: sends messages to the unique task of a handler. It loads no client until it sends."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Generic, TypeVar, overload

if TYPE_CHECKING:
    from quorate.client.blocking import BlockingHandle
    from quorate.client.handles import Handle
    from quorate.client.sendable import Sendable
    from quorate.client.signals import Signal
    from quorate.client.submissions import Submission

R = TypeVar("R")
T = TypeVar("T")


class Inbox(Generic[R]):
    """Where the messages for one unique task go. `Handler.inbox` returns it.

    Args:
        task: the task that a message starts if no equal one is unfinished.
    """

    __slots__ = ("_task",)

    def __init__(self, task: Submission[R]) -> None:
        self._task = task

    @overload
    def send(
        self, name: str, data: Sendable = None, *, id: str | None = None
    ) -> BlockingHandle[R]: ...
    @overload
    def send(self, name: Signal[None], *, id: str | None = None) -> BlockingHandle[R]: ...
    @overload
    def send(self, name: Signal[T], data: T, *, id: str | None = None) -> BlockingHandle[R]: ...
    def send(
        self,
        name: Signal[Any] | str,
        data: Any = None,
        *,
        id: str | None = None,  # noqa: A002 - The field's own name.
    ) -> BlockingHandle[R]:
        """Send a message in the default cluster, as `Client.send` does.

        In async code, use `asend`.

        Args:
            name: a `Signal`, or the signal's name.
            data: what the workflow's `context.signal` returns.
            id: a message with the same name and id for an equal task is not stored again.
        """
        from quorate.client import default_client  # noqa: PLC0415 - It loads aiohttp.

        return default_client.blocking_client.send(self._task, name, data, id=id)

    @overload
    async def asend(
        self, name: str, data: Sendable = None, *, id: str | None = None
    ) -> Handle[R]: ...
    @overload
    async def asend(self, name: Signal[None], *, id: str | None = None) -> Handle[R]: ...
    @overload
    async def asend(self, name: Signal[T], data: T, *, id: str | None = None) -> Handle[R]: ...
    async def asend(
        self,
        name: Signal[Any] | str,
        data: Any = None,
        *,
        id: str | None = None,  # noqa: A002 - The field's own name.
    ) -> Handle[R]:
        """Send a message as `send` does, without blocking the event loop.

        Args:
            name: a `Signal`, or the signal's name.
            data: what the workflow's `context.signal` returns.
            id: a message with the same name and id for an equal task is not stored again.
        """
        from quorate.client import default_client  # noqa: PLC0415 - It loads aiohttp.

        return await default_client.client.send(self._task, name, data, id=id)
