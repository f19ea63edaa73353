"""Tells a run how Python shows its encrypted values, which may differ from their plain forms.

It never raises, and does nothing outside of a run.
"""

from __future__ import annotations

import re
from contextlib import suppress
from enum import Enum
from typing import Any

from quorate.conversion.encryption.places import ENCRYPTED_ANY, Places
from quorate.conversion.scrubbing import NO_RUN, run_secrets

# Only the arguments of a `repr` are secret. The name of the class is in many other messages.
_CALL = re.compile(r"[\w.]+\('?(.*?)'?\)")
_UNTYPED = Places(ENCRYPTED_ANY)


def mask(value: Any, places: Places = _UNTYPED) -> None:
    """Mask the objects in the encrypted *places* of *value*, or in all of one without a type."""
    if (secrets := run_secrets.get()) is NO_RUN:
        return
    with suppress(Exception):  # The user's class may raise any error.
        for part in places.parts(value):
            if part is None or type(part) in (bool, bytes):
                continue
            text = str(part)
            if places is not _UNTYPED and not isinstance(part, Enum):  # Its text is in the code.
                secrets.declare(text)
            if type(part) not in (str, int, float):  # Those are masked when they are decrypted.
                call = _CALL.fullmatch(shown := repr(part))
                secrets.add([text, call[1] if call else shown])
