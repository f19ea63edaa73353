"""The web application. It passes messages and approvals to a chat, and its output to the browser.

To stay short, it has no login. A real application checks whose chat it is, and who may approve.
"""

import json
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Annotated
from uuid import uuid4

from fastapi import Body, Depends, FastAPI, HTTPException, Request
from fastapi.responses import FileResponse, JSONResponse, StreamingResponse

from examples.support.agent import chat, message
from quorate import Client, Handle, InvalidRequest, NoResult, Restarted, TaskEnded, TaskUnknown

app = FastAPI(title="Support")
cluster = Client()  # The cluster in QUORATE_URL, or the fixture's in a test.


async def chat_of(chat_id: str) -> Handle[None]:
    with suppress(TaskUnknown, InvalidRequest):
        handle = cluster.handle(chat_id, chat)
        if (await handle.task())["type"] == chat.name:
            return handle
    raise HTTPException(404)


Chat = Annotated[Handle[None], Depends(chat_of)]


@app.get("/")
def page() -> FileResponse:
    return FileResponse(Path(__file__).with_name("page.html"))


@app.post("/chats")
async def begin() -> dict[str, str]:
    return {"id": (await chat.using(unique="unfinished").asubmit(uuid4().hex)).id}


@app.post("/chats/{chat_id}/messages", status_code=202)
async def say(
    handle: Chat, text: Annotated[str, Body(embed=True, min_length=1, max_length=10_000)]
) -> dict[str, str]:
    """Unlike a signal, a message is always read. If this chat ends first, a new chat reads it."""
    visitor = (await handle.task())["data"]
    return {"id": (await chat.inbox(visitor).asend(message, text)).id}


@app.post("/chats/{chat_id}/approvals", status_code=202)
async def answer(
    handle: Chat,
    signal: Annotated[str, Body(pattern=r"^approve-[\w-]{1,100}$")],
    approved: Annotated[bool, Body()],
) -> None:
    await handle.signal(signal, approved)


@app.get("/chats/{chat_id}")
async def follow(handle: Chat) -> StreamingResponse:
    async def events() -> AsyncIterator[str]:
        try:
            with suppress(NoResult):
                # The cluster no longer has the beginning of a long chat.
                async for value in handle.output(on_gap=lambda _missed: None):
                    yield f"data: {json.dumps(value, default=asdict)}\n\n"
        except Restarted:
            return  # A step runs again. The browser reconnects, and reads the chat anew.
        next_chat = (await handle.task()).get("next_task_id") or ""
        yield f"event: end\ndata: {next_chat}\n\n"

    return StreamingResponse(events(), media_type="text/event-stream")


@app.exception_handler(TaskEnded)
def ended(_request: Request, _error: TaskEnded) -> JSONResponse:
    return JSONResponse({"detail": "This chat has ended."}, 409)
