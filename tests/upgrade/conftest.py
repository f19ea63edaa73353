"""Fixtures of the upgrade tests: the released version of Quorate, and terminal output."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.crash.conftest import make_nodes, report, seed
from tests.upgrade.released import NotInHistory, unpack

__all__ = ["make_nodes", "released_root", "report", "seed"]


@pytest.fixture(scope="session")
def released_root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder of the released packages; without the commit, the test is skipped."""
    try:
        return unpack(tmp_path_factory.mktemp("released"))
    except NotInHistory as error:
        pytest.skip(str(error))
