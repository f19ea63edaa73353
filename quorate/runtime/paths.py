"""Reads a path that no shell has expanded, as from a file of variables. It changes no file."""

from __future__ import annotations

import os.path

from quorate.base.errors import ConfigurationError


def user_path(text: str) -> str:
    """Expand `~`.

    Raises:
        ConfigurationError: the path has quotes, or an earlier release has taken its `~` as a name.
    """
    if text.startswith(("'", '"')):
        raise ConfigurationError(f"the path {text} has quotes as part of its value: remove them")
    expanded = os.path.expanduser(text)  # noqa: PTH111 - `Path` would drop a leading `./`.
    if expanded != text and os.path.lexists(text):
        raise ConfigurationError(f"{text} means {expanded}, but ./{text} exists: move or name that")
    return expanded
