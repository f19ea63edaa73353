"""Keeps a process with the cluster that it first met, even if an address belongs to another one.

Otherwise a wrong address would go unnoticed until a failover, and then split the tasks between two
clusters. This module does no I/O: whatever connects to a node asks it whether to go on.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable
from weakref import WeakValueDictionary

from quorate.gateway.client.urls import without_password

_log = logging.getLogger(__name__)


class OtherCluster(Exception):
    """A node belongs to another cluster, and must not be used."""


class KnownCluster:
    """The cluster behind a list of addresses."""

    def __init__(self) -> None:
        self.id = ""  # Empty until a node has sent one.
        self.strangers: dict[str, str] = {}  # The addresses of other clusters, with their ids.
        self._members: set[str] = set()  # The addresses that have sent `id`.

    def meet(self, url: str, cluster_id: str) -> None:
        """Check the id that the node at *url* has sent. Old nodes and new clusters send none.

        A new id is adopted from an address that had the old one, as after a restore.

        Raises:
            OtherCluster: the node must not be used.
        """
        cluster_id = cluster_id or self.strangers.get(url, "")
        if not cluster_id:
            return
        if cluster_id != self.id and url in self._members:
            _log.warning("%s now belongs to the new cluster %s", without_password(url), cluster_id)
            self.id, self._members = cluster_id, set()
        self.id = self.id or cluster_id
        if cluster_id == self.id:
            self._members.add(url)
            self.strangers.pop(url, None)
            return
        reason = f"it belongs to the cluster {cluster_id}, not to {self.id}"
        if self.strangers.get(url) != cluster_id:
            self.strangers[url] = cluster_id
            _log.warning("not using %s: %s", without_password(url), reason)
        raise OtherCluster(reason)

    @property
    def remark(self) -> str:
        """For the end of an error message: the addresses that were left out, if there are any."""
        left_out = ", ".join(map(without_password, self.strangers.copy()))
        return left_out and f"; not used, because of another cluster: {left_out}"


_in_use: WeakValueDictionary[frozenset[str], KnownCluster] = WeakValueDictionary()


def known_cluster(urls: Iterable[str]) -> KnownCluster:
    """The object that all clients and workers with these *urls* share, while one of them lives."""
    return _in_use.setdefault(frozenset(urls), KnownCluster())
