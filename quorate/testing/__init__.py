"""A real cluster with one node in the test process, for tests of programs that use Quorate."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from quorate.testing.cluster import MemoryCluster
    from quorate.testing.history import SubmittedTask
    from quorate.testing.replays import assert_replays

__all__ = ["MemoryCluster", "SubmittedTask", "assert_replays"]


def __getattr__(name: str) -> Any:
    """Load a name when it is first used, because every pytest run imports this package."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from quorate.testing import cluster, replays  # noqa: PLC0415

    return getattr(replays if name == "assert_replays" else cluster, name)
