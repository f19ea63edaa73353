"""The pytest plugin with the fixture `quorate_cluster`: a real cluster in the test process.

pytest loads it wherever Quorate is installed, so it imports Quorate only when the fixture is used.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from quorate.testing.cluster import MemoryCluster


@pytest.fixture
def quorate_cluster() -> Iterator[MemoryCluster]:
    """A cluster with one node, in memory. During the test, it is the default cluster.

    `serve` starts workers, `run_until_idle` waits for them, and `advance` lets time pass.
    `submitted` lists the tasks of a handler. Without an encryption key, the test gets one.
    """
    from quorate.conversion.encryption.keys import key_of_test  # noqa: PLC0415
    from quorate.testing.cluster import MemoryCluster  # noqa: PLC0415 - Keeps other tests fast.

    with key_of_test(), MemoryCluster() as cluster:
        yield cluster
