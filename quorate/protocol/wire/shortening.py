"""Shorten a text for people, such as a traceback, to a number of bytes."""

from __future__ import annotations

_NOTE_BYTES_MAX = 100


def shortened(text: str, bytes_max: int) -> str:
    """*text*, or else its beginning and its end, with a line that says how much is omitted."""
    encoded = text.encode()
    if len(encoded) <= bytes_max:
        return text
    half = (bytes_max - _NOTE_BYTES_MAX) // 2
    first, last = (part.decode(errors="ignore") for part in (encoded[:half], encoded[-half:]))
    return f"{first}\n… {len(encoded) - 2 * half:,} bytes omitted …\n{last}"
