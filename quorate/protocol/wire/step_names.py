"""The form in which the name of a step is saved."""

from __future__ import annotations

from hashlib import blake2b
from typing import Final

NAME_CHARACTERS_MAX: Final = 200  # Of a step without its number, a signal or a patch.


def saved_name(name: str) -> str:
    """The form of a handler's *name* for a step. Workflows in flight depend on it.

    Only the cluster's own names have a `:`, and a `#` begins the number.
    """
    if ":" in name or "#" in name:
        name = name.replace("%", "%25").replace(":", "%3A").replace("#", "%23")
    if len(name) <= NAME_CHARACTERS_MAX:
        return name
    digest = blake2b(name.encode(errors="surrogatepass"), digest_size=16).hexdigest()
    return f"{name[: NAME_CHARACTERS_MAX - len(digest) - 1]}~{digest}"
