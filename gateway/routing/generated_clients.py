"""Write the schemas of `/openapi.json` so that generators of clients read them correctly.

It must not change which values a schema allows. `tests/generated_clients` runs openapi-generator.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

# Without a format, generators take 32 bits, which lease tokens, sizes and times exceed.
_FORMATS = {"integer": "int64", "number": "double"}
_INT32_MAX = 2**31 - 1
# On an object, generators take these for a union of types, and drop the object's own fields.
_COMBINING = ("oneOf", "anyOf", "not")


def for_generators(part: Any) -> Any:
    """A copy of *part* of an OpenAPI document, with each of its schemas rewritten."""
    if isinstance(part, list):
        return [for_generators(item) for item in part]
    if not isinstance(part, Mapping):
        return part
    copy = {name: for_generators(value) for name, value in part.items()}
    kind = copy.get("type")
    if kind == "number" or (kind == "integer" and copy.get("maximum", 2**63) > _INT32_MAX):
        copy["format"] = _FORMATS[kind]
    if kind == "object" and (rules := {key: copy.pop(key) for key in _COMBINING if key in copy}):
        copy |= {"if": {"type": "object"}, "then": rules}  # Only validators read `then`.
    return copy
