"""Routes that mypy must reject. Each such line ends with the error's code. It never runs."""

from __future__ import annotations

from typing import TypedDict

from quorate.gateway.access.roles import OPERATE, READ
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import OWN_QUEUES, PATH_NAME, Resource
from quorate.gateway.schema.queries import READING
from quorate.gateway.schema.responses import Reply

notes = Resource("/notes", key=PATH_NAME)


class Note(TypedDict):
    name: str
    size: int


@notes.get("/{name}", roles=READ, scope=OWN_QUEUES)
async def get_note(_call: Call, name: str) -> Reply[Note]:
    if name == "without a declared field":
        return Reply({"name": name})  # E: typeddict-item
    if name == "with an undeclared field":
        return Reply({"name": name, "size": 1, "owner": name})  # E: typeddict-unknown-key
    if name == "with a wrong type":
        return Reply({"name": name, "size": name})  # E: typeddict-item
    return Reply({"name": name, "size": 1})


@notes.get("/{name}/size", roles=READ, scope=OWN_QUEUES, query=READING)  # E: arg-type
async def with_a_wrong_argument(_call: Call, name: str, reading: int) -> Reply[Note]:
    return Reply({"name": name, "size": reading})


@notes.route("DELETE", "/{name}", roles=OPERATE, scope=OWN_QUEUES, is_audited=True)  # E: call-arg
async def without_retry_safety(_call: Call, name: str) -> Reply[Note]:
    return Reply({"name": name, "size": 0})
