"""Keeps a node of a replaced cluster from serving, once it has met a node of the successor.

The records are the names of empty files. So they cannot be damaged, and it does not matter which
user has made them.
"""

from __future__ import annotations

import logging
from pathlib import Path

from quorate.cluster.errors import ClusterReplaced, StorageError
from quorate.cluster.raft.storage import Directory, Files, ReadOnlyDirectory, Storage, write_file
from quorate.cluster.system.volumes import describe_error

logger = logging.getLogger(__name__)

OLD_NODES = "docs/operating/disaster-recovery.md#old-nodes-after-a-restore"
_RETIRED = "replaced-by-"
REINSTATED = "reinstated-despite-"


def check_not_retired(files: Files) -> None:
    """Raise `ClusterReplaced` if this node has met a successor earlier."""
    if successors := _named(files, _RETIRED):
        raise _replaced(files, successors[0])


def retire(storage: Storage, successor: str) -> ClusterReplaced | None:
    """Record that this node has met *successor*. Return why it must stop, if it must.

    This blocks, but a node that is about to stop need not answer anything meanwhile.
    """
    try:
        if successor in _named(storage, REINSTATED):
            return None
        write_file(storage, _RETIRED + successor, b"")
    except OSError as error:
        logger.warning("cannot record the retirement, so do not start this node again: %s", error)
    return _replaced(storage, successor)


def reinstate(data: Path) -> list[str]:
    """Let the retired node with this directory serve again. Return the successors that it ignores.

    Raises:
        StorageError: the node runs or is not retired, or the directory cannot be changed.
    """
    try:
        with ReadOnlyDirectory(data) as files:
            successors = _named(files, _RETIRED)
        if not successors:
            raise StorageError(f"{data} is not the data directory of a retired node")
        storage = Directory(data)
        try:
            for successor in successors:
                write_file(storage, REINSTATED + successor, b"")
                storage.remove(_RETIRED + successor)
        finally:
            storage.close()
    except OSError as error:
        reason = describe_error(error, own_directory=data)
        raise StorageError(f"cannot change {data}: {reason}") from error
    return successors


def marked(cluster_id: str, files: Files) -> str:
    """The cluster's id for a backup of *files*. That of a retired node also names the successor."""
    return f" {_RETIRED}".join([cluster_id, *_named(files, _RETIRED)[:1]])


def unmarked(marked_id: str) -> tuple[str, str]:
    """The id of a backup's cluster, and that of its successor or ""."""
    cluster_id, _, successor = marked_id.partition(f" {_RETIRED}")
    return cluster_id, successor


def _named(files: Files, prefix: str) -> list[str]:
    return [name.removeprefix(prefix) for name in files.names() if name.startswith(prefix)]


def _replaced(files: Files, successor: str) -> ClusterReplaced:
    return ClusterReplaced(
        f"this node is retired: {files.path('')} has the data of a cluster that the restored "
        f"cluster {successor} has replaced. Keep the directory, because it may have tasks that "
        f"the new cluster lacks, and follow {OLD_NODES}"
    )
