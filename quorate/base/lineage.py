"""The ids of clusters that replace others. This module does no I/O, and clients use it too.

Such an id is the cluster's own random part, followed by those of the clusters that it replaces, as
in `9c1d_5f3a`. So whatever carries the id also says what it replaces: the handshake that nodes
authenticate, backups and HTTP headers. Programs that only compare ids need not know of this.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

REPLACED_MAX = 4  # Ids are part of file names.
VALID_ID = re.compile(rf"[0-9a-f]{{16}}(_[0-9a-f]{{16}}){{0,{REPLACED_MAX}}}")


def random_part(cluster_id: str) -> str:
    """The cluster's own random part, by which a successor names it."""
    return cluster_id.partition("_")[0]


def replaced_by(cluster_id: str) -> list[str]:
    """The random parts of the clusters that this one replaces, the most recent first."""
    return cluster_id.split("_")[1:] if VALID_ID.fullmatch(cluster_id) else []


def replaces(cluster_id: str, other: str) -> bool:
    """Whether the first cluster was restored in order to replace the second."""
    return random_part(other) in replaced_by(cluster_id)


def successor_id(new_part: str, replaced: Iterable[str]) -> str:
    """The id of a new cluster: *new_part*, the *replaced* clusters, and those they replace."""
    ids = list(replaced)
    parts = [*map(random_part, ids), *(part for old_id in ids for part in replaced_by(old_id))]
    return "_".join([new_part, *list(dict.fromkeys(parts))[:REPLACED_MAX]])


def describe_other(other: str, *, own_id: str) -> str:
    """The message about a member that has the data of the cluster *other*."""
    which = "the replaced cluster" if replaces(own_id, other) else "another cluster,"
    return f"has come back with the data of {which} {other}"


def describe_old(names: Iterable[str]) -> str:
    """The message about returned nodes, whether or not other hosts have taken their places."""
    return f"nodes of a replaced cluster have come back: {', '.join(sorted(names))}"
