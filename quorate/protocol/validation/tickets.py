"""The field `upload`, by which a submission or a result names its large value.

Its content is a *ticket*: the id of the upload and a digest, joined by a dot.
"""

from __future__ import annotations

import re

from quorate.base.values import payloads
from quorate.protocol.validation import field_types
from quorate.protocol.validation.fields import Field

_PATTERN = rf"([0-9a-f-]{{36}})\.([0-9a-f]{{{2 * payloads.DIGEST_BYTES}}})"


def format_ticket(upload_id: str, digest: bytes) -> str:
    """A ticket as clients get it."""
    return f"{upload_id}.{digest.hex()}"


def _read(value: object) -> bytes:
    if isinstance(value, str) and (parts := re.fullmatch(_PATTERN, value)):
        return payloads.ticket(parts[1], bytes.fromhex(parts[2]))
    formatted = field_types.format_value(value)
    raise field_types.refused(f"must be the `upload` that add_chunk has returned, not {formatted}")


UPLOAD = Field(
    "upload",
    field_types.Check(_read, {"type": "string", "pattern": f"^{_PATTERN}$"}),
    "Names a value that was sent in chunks over `/connect`. The value's own field must be null.",
)


def replacing(name: str) -> field_types.Schema:
    """The rule that the field *name* is null in a body with `upload`. The route must check it."""
    return {"dependentSchemas": {UPLOAD.name: {"properties": {name: {"type": "null"}}}}}
