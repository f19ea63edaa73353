"""Writes the reference of `quorate.types`: the fields of each answer, from their annotations."""

import re
from collections.abc import Iterator
from typing import Annotated, Any, NotRequired, get_args, get_origin, get_type_hints, is_typeddict

from quorate.protocol import types


def pages() -> dict[str, str]:
    """Return the text of the page, by its name in the site."""
    lines = [
        "# Fields of answers\n",
        "Import these [types of answers](python-api.md#types-of-answers) from `quorate.types`.",
    ]
    for name in sorted(types.__all__):
        kind = getattr(types, name)
        lines += [
            f"\n## types.{name}\n",
            *(_fields(kind) if is_typeddict(kind) else [_shown(kind)]),
        ]
    return {"reference/python-answers.md": "\n".join(lines)}


def _fields(kind: Any) -> Iterator[str]:
    for field, hint in get_type_hints(kind).items():
        yield f"- **{field}** ({_shown(hint)}) {' '.join(_notes(kind.__annotations__[field]))}"


def _shown(hint: Any) -> str:
    text = hint.__name__ if isinstance(hint, type) else str(hint)
    text = re.sub(r"\b(typing|quorate)\.(\w+\.)*", "", text)
    text = re.sub(r"^Optional\[(.*)\]$", r"\1 | None", text)
    inner = [name for name in re.findall(r"\w+", text) if name in types.__all__]
    return f"[`{text}`](#types{inner[0].lower()})" if inner else f"`{text}`"


def _notes(hint: Any) -> list[str]:
    if get_origin(hint) is NotRequired:
        return [*_notes(get_args(hint)[0]), "May be missing."]
    if get_origin(hint) is Annotated:
        return [each for each in get_args(hint) if isinstance(each, str)]
    return []
