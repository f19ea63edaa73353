"""The findings of the doctor's checks, and the format of sizes, durations and URLs in them.

Only `Finding.detail` may quote what users or other programs have written.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum
from typing import NamedTuple
from urllib.parse import urlsplit

_SIZES = (("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10))


class Level(StrEnum):
    OK = "ok"
    UNKNOWN = "unknown"  # It could not be checked.
    NOTICE = "notice"  # It may be intended.
    WARNING = "warning"
    ERROR = "error"


class Finding(NamedTuple):
    level: Level
    message: str
    advice: str | None = None
    nodes: tuple[str, ...] = ()  # Empty if it concerns the whole cluster.
    detail: str | None = None  # A bundle leaves it out.
    check: str = ""
    exit_level: Level | None = None  # What it counts as for the exit status, if not as `level`.

    def as_object(self) -> dict[str, object]:
        """The fields for `--json` and for a bundle."""
        return {name: value for name, value in self._asdict().items() if name != "exit_level"}


def merged(findings: Iterable[Finding]) -> list[Finding]:
    """Make one finding of those that differ only in their nodes."""
    nodes: dict[Finding, tuple[str, ...]] = {}
    for finding in findings:
        alike = finding._replace(nodes=())
        nodes[alike] = nodes.get(alike, ()) + finding.nodes
    return [finding._replace(nodes=ids) for finding, ids in nodes.items()]


def size(count: float) -> str:
    """A number of bytes, such as `1.5 GiB`."""
    unit, factor = next(((unit, size) for unit, size in _SIZES if count >= size), _SIZES[-1])
    return f"{count / factor:.1f} {unit}"


def origin(url: str) -> str:
    """*url* without user, password and path, each of which may be a secret."""
    parts = urlsplit(url)
    return f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}"
