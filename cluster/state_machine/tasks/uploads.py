"""Hands uploads over to the tasks and results that name them. `uploads/` creates them."""

from __future__ import annotations

from quorate.base.values import payloads
from quorate.base.values.new_task import NO_EXTRAS, NewTask
from quorate.base.values.payloads import Payload
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.uploads.records import Upload, Uploads


def find(state: State, owner: str, ticket: bytes) -> Upload | None:
    """The upload of *owner* that has exactly the content for which *ticket* was given."""
    upload_id, digest = payloads.read_ticket(ticket)
    upload = state.of(Uploads).by_name.get((owner, upload_id))
    return upload if upload and payloads.digest_of_chunks(upload.chunks) == digest else None


def check(state: State, new_tasks: list[NewTask]) -> Refused | None:
    """Refuse new tasks unless each large one has an upload of its own, made within the quota."""
    taken: dict[tuple[str, str], None] = {}
    for new in new_tasks:
        if new.spec.is_large:
            upload = find(state, owner_of(new), new.payload)
            if upload is None or upload.result_of or (upload.owner, upload.id) in taken:
                return unknown(payloads.read_ticket(new.payload)[0])
            taken[upload.owner, upload.id] = None
    return None


def take(state: State, owner: str, ticket: bytes) -> Payload:
    """Remove an upload that `find` has found. The caller must count the payload's size."""
    upload = find(state, owner, ticket)
    assert upload is not None, "a ticket must be checked before it is used"
    remove(state, upload)
    return payloads.of_chunks(upload.chunks)


def take_data(state: State, new: NewTask) -> Payload:
    """Like `take`, for a task whose ticket was counted in the memory in place of its payload."""
    payload = take(state, owner_of(new), new.payload)
    state.bytes_used += sizes.blob_bytes(payload) - sizes.blob_bytes(new.payload)
    return payload


def remove(state: State, upload: Upload) -> None:
    """Remove an upload, and free its share of the quotas."""
    state.of(Uploads).remove(upload)
    state.bytes_used -= memory_bytes(upload)
    state.disk.bytes_used -= disk_bytes(upload)


def memory_bytes(upload: Upload) -> int:
    """The upload's share of `State.bytes_used`."""
    return sizes.UPLOAD_BYTES + sum([sizes.blob_bytes(chunk) for chunk in upload.chunks])


def disk_bytes(upload: Upload) -> int:
    """The upload's share of `DiskUse.bytes_used`."""
    return sum([payloads.stored_size(chunk) for chunk in upload.chunks])


def unknown(upload_id: str) -> Refused:
    """The refusal of a command that names an upload which its sender does not have."""
    return Refused(
        Refusal.UPLOAD_UNKNOWN,
        f"upload {upload_id} is not known: it has expired, has changed or was used; send it again",
    )


def owner_of(new: NewTask) -> str:
    """The owner of the upload that *new* may take."""
    return (new.extras or NO_EXTRAS).submitted_by or ""
