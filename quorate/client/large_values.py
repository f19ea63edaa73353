"""Sends and fetches data and results over 1 MiB in chunks. Each chunk may go to another node."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any, Literal

import msgpack

from quorate.base.errors import QuorateError
from quorate.base.values.constants import CHUNK_BYTES, LARGE_BYTES_MAX, PAYLOAD_BYTES_MAX
from quorate.client.errors import RequestRefused, refusal
from quorate.conversion.sizes import Oversized, check_size
from quorate.conversion.values import simplified
from quorate.protocol.wire.encoding import Format, decode, decode_stored
from quorate.protocol.wire.ids import new_id

if TYPE_CHECKING:
    from quorate.client.failover import Caller

Body = Mapping[str, Any]

CALLS = frozenset({"submit", "submit_batch", "complete", "add_steps"})  # These accept uploads.


class Uploads:
    """The uploads for one call."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller
        self._ids: list[str] = []

    async def replaced(self, name: str, body: Body) -> Body:
        """Upload the large values in the *body* of a call, and return a body that refers to them.

        Raises:
            ValueError: a value is too large even for that.
            QuorateError: as `Caller.call`.
        """
        if name == "submit_batch":
            return {**body, "tasks": [await self._replace_value(task) for task in body["tasks"]]}
        if name == "add_steps":
            steps = [await self._replace_in_step(step, body) for step in body["steps"]]
            return {**body, "steps": steps}
        if name == "complete":
            return await self._replace_value(body, "result", body["id"])
        return await self._replace_value(body)

    async def send(self, packed: bytes, *, result_of: str | None) -> str:
        """Upload a valid, packed value. Returns the reference for a request's field `upload`."""
        upload = {"id": new_id(), "result_of": result_of}
        self._ids.append(str(upload["id"]))
        async with self._caller.transfers:
            for number, start in enumerate(range(0, len(packed), CHUNK_BYTES)):
                chunk = {"number": number, "content": packed[start : start + CHUNK_BYTES]}
                reply = await self._caller.call("add_chunk", upload | chunk)
        return str(reply.value["upload"])

    async def drop(self) -> None:
        """Free the space of the uploads that no task has taken. If that fails, they expire."""
        with suppress(QuorateError):
            for upload_id in self._ids:
                await self._caller.call("drop_upload", {"id": upload_id}, patience_seconds=0)

    async def _replace_in_step(self, step: Body, call: Body) -> Body:
        if "task" in step:
            return {**step, "task": await self._replace_value(step["task"])}
        return await self._replace_value(step, "result", call["id"])

    async def _replace_value(
        self, body: Body, field: str = "data", result_of: str | None = None
    ) -> Body:
        """Return *body*, with an upload in place of its *field* if that value is large."""
        check_size(body.get(field), what=field)
        packed = msgpack.packb(body.get(field), default=simplified)
        if len(packed) <= PAYLOAD_BYTES_MAX:
            return body
        if len(packed) > LARGE_BYTES_MAX:
            raise Oversized(f"{field} has {len(packed):,} bytes, the limit is {LARGE_BYTES_MAX:,}")
        await asyncio.to_thread(_decoded, packed, Format.MSGPACK)  # Nodes do not check chunks.
        upload = await self.send(packed, result_of=result_of)
        return {**body, field: None, "upload": upload}


@asynccontextmanager
async def uploaded(caller: Caller, name: str, body: Body) -> AsyncIterator[Body]:
    """`Uploads.replaced`, for a call within the context. Unused uploads are dropped."""
    uploads = Uploads(caller)
    try:
        yield await uploads.replaced(name, body)
    except (RequestRefused, ValueError):
        await uploads.drop()
        raise
    await uploads.drop()


async def download(
    caller: Caller, task_id: str, of: Literal["data", "result"], step: str | None = None
) -> Any:
    """Fetch the data or the result of a task, or the result of one of its steps."""
    async with caller.transfers:
        return await _download(caller, {"id": task_id, "of": of, "step": step})


async def _download(caller: Caller, body: Body) -> Any:
    first = await caller.call("task_chunk", {**body, "number": 0})
    extras = {"consistency": "stale", "min_index": first.index}
    chunks = [first.value["content"]]
    for number in range(1, first.value["chunks"]):
        chunk = (await caller.call("task_chunk", {**body, "number": number}, extras=extras)).value
        if chunk["digest"] != first.value["digest"]:
            detail = f"the {body['of']} of task {body['id']} was replaced while it was read"
            raise refusal(404, {"code": "task_unknown", "detail": detail})
        chunks.append(chunk["content"])
    return await asyncio.to_thread(lambda: _decoded(b"".join(chunks), first.value["content_type"]))


def _decoded(content: bytes, content_type: str) -> object:
    try:
        if content_type == Format.MSGPACK:  # `decode` lets other threads run meanwhile.
            return decode(content, Format.MSGPACK, around=-1)
        return decode_stored(content, content_type)
    except ValueError as error:
        raise refusal(400, {"code": "undecodable", "detail": str(error)}) from None
