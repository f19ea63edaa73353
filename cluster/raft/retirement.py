"""Retires a node whose cluster was replaced, so that it does not serve outdated data.

A cluster that was restored from a backup is the *successor* of the original cluster. An old node
retires once it has met a node of the successor, and refuses to start until it is *reinstated*.

Both facts are stored as the names of empty files. So they cannot be damaged, and it does not matter
which user has created the files.
"""

from __future__ import annotations

import logging
from pathlib import Path

from quorate.base.errors import ClusterReplaced, StorageError
from quorate.base.system.volumes import describe_error
from quorate.cluster.raft.storage import Directory, Files, ReadOnlyDirectory, Storage, write_file

logger = logging.getLogger(__name__)

OLD_NODES = "docs/operating/disaster-recovery.md#old-nodes-after-a-restore"
_RETIRED = "replaced-by-"
REINSTATED = "reinstated-despite-"


def check_not_retired(files: Files) -> None:
    """Raise `ClusterReplaced` if this node has met a successor earlier."""
    if successors := _ids_with_prefix(files, _RETIRED):
        raise _retired_error(files, successors[0])


def retire(storage: Storage, successor: str) -> ClusterReplaced | None:
    """Record that this node has met *successor*. Return the error with which it must stop.

    Returns None if the node was reinstated despite *successor*. This call blocks, which is harmless
    in a node that is about to stop.
    """
    try:
        if successor in _ids_with_prefix(storage, REINSTATED):
            return None
        write_file(storage, _RETIRED + successor, b"")
    except OSError as error:
        logger.warning("cannot record the retirement, so do not start this node again: %s", error)
    return _retired_error(storage, successor)


def reinstate(data: Path) -> list[str]:
    """Let the retired node with this directory serve again. Return the successors that it ignores.

    Raises:
        StorageError: the node runs or is not retired, or the directory cannot be changed.
    """
    try:
        with ReadOnlyDirectory(data) as files:
            successors = _ids_with_prefix(files, _RETIRED)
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
    """The cluster id to store in a backup of *files*. For a retired node, append the successor."""
    successors = _ids_with_prefix(files, _RETIRED)
    return f" {_RETIRED}".join([cluster_id, *successors[:1]])


def unmarked(marked_id: str) -> tuple[str, str]:
    """Split the result of `marked` into the cluster id and the successor's id, if there is one."""
    cluster_id, _, successor = marked_id.partition(f" {_RETIRED}")
    return cluster_id, successor


def _ids_with_prefix(files: Files, prefix: str) -> list[str]:
    return [name.removeprefix(prefix) for name in files.names() if name.startswith(prefix)]


def _retired_error(files: Files, successor: str) -> ClusterReplaced:
    return ClusterReplaced(
        f"this node is retired: {files.path('')} has the data of a cluster that the restored "
        f"cluster {successor} has replaced. Keep the directory, because it may have tasks that "
        f"the new cluster lacks, and follow {OLD_NODES}"
    )
