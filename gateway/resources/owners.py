"""What limits, queues and schedules have in common: the modules that own them."""

from __future__ import annotations

from quorate.cluster.state_machine.owners.disowning import Disown, Kind
from quorate.cluster.state_machine.owners.records import OWNERS_MAX, Owners
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import fields_of
from quorate.gateway.schema.outcomes import write_headers
from quorate.gateway.schema.response_sizes import HEADER_BYTES_MAX, text_bytes_max
from quorate.gateway.schema.responses import Reply
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.fields import Field, FieldValues, Shape

OF_WORKER = ("worker_lost",)  # A request that names a worker can get these.
PROBLEMS = ("owned_by_others", "too_large", *OF_WORKER)  # And one that also names owners.

_check_owners = field_types.list_of(field_types.text(characters_max=255), items_max=OWNERS_MAX)
OWNERS = Field(
    "owners",
    _check_owners,
    "Modules that declare these settings; they are added to the owners. If there are owners, and "
    "none of these is among them, other settings are refused with `owned_by_others`. Without this "
    "field, the owners stay as they are, and a schedule with owners must keep its task's type.",
    default=[],
)
WORKER = Field("worker", field_types.uuid, "Refuse the request if this worker's session has ended.")
LEAVING = Field("owners", _check_owners, "The owners to remove.", is_required=True)
DISOWNING = fields_of(Shape("Disowning", LEAVING, WORKER))


async def disown(call: Call, kind: Kind, name: str, body: FieldValues) -> Reply[types.Disowned]:
    """Remove the owners that *body* names from an item."""
    committed = await call.service.propose(
        Disown(kind, name, body[LEAVING], worker_id=body[WORKER])
    )
    owners, is_deleted = committed.reply
    return Reply({"owners": list(owners), "deleted": is_deleted}, headers=write_headers(committed))


def bytes_max(owners: Owners) -> int:
    """The most that *owners* add to a response."""
    return HEADER_BYTES_MAX * len(owners) + text_bytes_max("".join(owners))
