"""Fixtures of the upgrade tests: the released versions of Quorate, and terminal output."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

import pytest

from tests.cluster.conftest import cluster
from tests.crash.conftest import make_nodes, report, seed
from tests.upgrade.released import RELEASES, NotInHistory, unpack

__all__ = ["cluster", "make_nodes", "release", "released_root", "report", "seed"]


def releases(versions: Collection[str] = RELEASES, *, in_gate: int) -> list[object]:
    """A case for each release. All but the newest *in_gate* belong to the suite `integration`."""
    older, newer = [*versions][:-in_gate], [*versions][-in_gate:]
    return [*(pytest.param(each, marks=pytest.mark.integration) for each in older), *newer]


@pytest.fixture(scope="session", params=releases(in_gate=2))
def release(request: pytest.FixtureRequest) -> str:
    """Each released version."""
    return request.param


@pytest.fixture(scope="session")
def released_root(release: str, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder of the released packages; without the commit, the test is skipped."""
    try:
        return unpack(release, tmp_path_factory.mktemp("released"))
    except NotInHistory as error:
        pytest.skip(str(error))
