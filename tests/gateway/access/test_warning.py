"""A node logs a warning if other hosts can use it without a token."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorate.gateway.access.authenticator import Authenticator


@pytest.mark.parametrize("is_exposed", [True, False])
def test_only_a_node_that_others_can_reach_without_tokens_warns(
    tmp_path: Path, *, is_exposed: bool
) -> None:
    (tmp_path / "tokens.toml").write_text("")

    warning = Authenticator(is_exposed=is_exposed).warning

    assert (warning is not None and "--tokens-file" in warning) is is_exposed
    assert Authenticator(tmp_path / "tokens.toml", is_exposed=is_exposed).warning is None
