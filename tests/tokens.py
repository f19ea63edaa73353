"""A file of tokens for a `MemoryCluster`, with one token for each role."""

from __future__ import annotations

import pytest

from quorate.gateway.access.roles import Role
from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of


def write_tokens(path):
    """Write the file, and return the token of each role, by the role's name."""
    tokens = {role.value: new_token() for role in Role}
    entries = (token_of(role, digest_of(token), [role], ()) for role, token in tokens.items())
    path.write_text("\n\n".join(map(format_token, entries)) + "\n")
    return tokens


# Runs a test on an open cluster, and on one that needs tokens. The fixture `tokens` must obey it.
with_least_rights = pytest.mark.parametrize(
    "tokens", [False, True], ids=["open", "least rights"], indirect=True
)
