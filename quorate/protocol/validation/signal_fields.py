"""The rules for the name and the id of a signal or a message."""

from __future__ import annotations

import re

from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Check

SIGNAL_NAME = "[^#:]{1,200}"


def _read_signal_name(value: object) -> str:
    if isinstance(value, str) and re.fullmatch(SIGNAL_NAME, value):
        return value
    actual = field_types.format_value(value)
    raise field_types.refused(f"must have 1 to 200 characters, without '#' and ':', not {actual}")


check_signal_name = Check(_read_signal_name, {"type": "string", "pattern": f"^{SIGNAL_NAME}$"})
check_signal_id = field_types.text(characters_max=255)
