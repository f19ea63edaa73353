"""Sends the large value in an HTTP request through the log, while the request is arriving."""

from __future__ import annotations

from contextlib import suppress

from quorate.base.errors import NotCommitted, OutcomeUnknown, QuorateError
from quorate.base.values.constants import CHUNK_BYTES, LARGE_BYTES_MAX, PAYLOAD_BYTES_MAX
from quorate.cluster.results import Committed
from quorate.cluster.state_machine.uploads.changes import AddChunk, DropUpload, Uploaded
from quorate.gateway.access.permits import current_caller
from quorate.gateway.schema.problems import FieldError, Problem, too_large
from quorate.gateway.server.service import Service
from quorate.protocol.validation import tickets
from quorate.protocol.wire.copiers import Diversion, JsonCopier, MsgpackCopier, Read
from quorate.protocol.wire.encoding import Format, Undecodable, encode
from quorate.protocol.wire.ids import new_id

TRIES_MAX = 3  # For each chunk, so that a request outlasts a change of the leader.


def owner() -> str:
    """The owner of the current caller's uploads."""
    caller = current_caller()
    return "" if caller is None else caller.name


async def commit_chunk(
    service: Service, command: AddChunk, *, is_stream: bool
) -> Committed[Uploaded]:
    """Like `Service.propose`, when it is the chunk's turn."""
    async with service.transfers.writing.turn(is_stream=is_stream):
        return await service.propose(command)


class RequestUpload:
    """Takes one *field* out of a request's body, if it is large. Call `close` in the end."""

    def __init__(
        self, service: Service, field: str, body_format: Format, *, result_of: str | None
    ) -> None:
        self.ticket: str | None = None  # Names the upload, once a large value is complete.
        self._service = service
        self._field = field
        self._format = body_format
        self._result_of = result_of
        self._owner = owner()
        self._id = new_id()
        self._unsent = bytearray()
        self._size = self._chunks = 0

    async def rest_of(self, read: Read, bytes_max: int) -> bytes:
        """Read the body, and return it with null in place of a large value.

        Raises:
            Problem, QuorateError: the body is invalid or too large, or a chunk was not stored.
        """
        rest = bytearray()

        async def keep(piece: bytes) -> None:
            rest.extend(piece)
            if len(rest) > bytes_max:
                raise too_large(bytes_max)

        transfers = self._service.transfers
        copier = JsonCopier if self._format is Format.JSON else MsgpackCopier
        diversion = Diversion(self._field, self._write, self._end)
        try:
            with transfers.requests.taken():
                await copier(read, keep, transfers.parsing.pause, diversion).copy()
        except Undecodable as error:
            raise Problem("undecodable", str(error)) from None
        return bytes(rest)

    def close(self) -> None:
        """Drop the upload, unless a task has taken it. If that fails, the upload expires."""
        if self._chunks:
            with suppress(QuorateError):
                dropping = self._service.replica.propose_nowait(DropUpload(self._owner, self._id))
                # Retrieve any exception, so that asyncio does not log it.
                dropping.add_done_callback(lambda done: done.cancelled() or done.exception())

    async def _write(self, piece: bytes) -> None:
        self._unsent += piece
        self._size += len(piece)
        if self._size > LARGE_BYTES_MAX:
            detail = f"{self._field} has more than {LARGE_BYTES_MAX:,} bytes, which is the limit"
            raise Problem("too_large", detail, errors=[FieldError(self._field, detail)])
        # A value is uploaded only once it is known to be large. `_end` sends the last chunk.
        while self._size > PAYLOAD_BYTES_MAX and len(self._unsent) > CHUNK_BYTES:
            await self._send()

    async def _end(self) -> bytes:
        """Finish the value. Return what stands for it in the body: itself if small, else null."""
        if not self._chunks:
            return bytes(self._unsent)
        committed = await self._send()
        self.ticket = tickets.format_ticket(self._id, committed.reply.digest)
        return encode(None, self._format)

    async def _send(self) -> Committed[Uploaded]:
        if self._service.is_stopping:
            raise Problem("stopping", "the node is stopping: use another node")
        content = bytes(self._unsent[:CHUNK_BYTES])
        command = AddChunk(self._owner, self._id, self._chunks, content, self._result_of)
        del self._unsent[:CHUNK_BYTES]
        self._chunks += 1
        for _ in range(TRIES_MAX - 1):
            with suppress(NotCommitted, OutcomeUnknown):
                return await commit_chunk(self._service, command, is_stream=True)
        return await commit_chunk(self._service, command, is_stream=True)
