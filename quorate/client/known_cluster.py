"""Pins a process to the first cluster that it reaches, even if an address belongs to another one.

Otherwise a wrong address would go unnoticed until a failover, and then split the tasks between two
clusters. This module does no I/O: code that connects to a node calls `meet` to check it.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from weakref import WeakValueDictionary

from quorate.base.lineage import random_part, replaced_by, replaces
from quorate.client.change_times import forget_offset
from quorate.client.urls import without_password

_log = logging.getLogger(__name__)


class OtherCluster(Exception):
    """A node belongs to another cluster, and must not be used."""


class KnownCluster:
    """The cluster behind a list of addresses."""

    def __init__(self, left: set[str] | None = None) -> None:
        self.id = ""  # Empty until a node has sent one.
        self.foreign_urls: dict[str, str] = {}  # The addresses of other clusters, with their ids.
        # An ordered set of callbacks. They run on any thread when the process switches to a new
        # cluster, because the old cluster may still be running.
        self.leave_listeners: dict[Callable[[], None], None] = {}
        self._member_urls: set[str] = set()  # The addresses that have sent `id`.
        # The clusters that were replaced, by `random_part` of the id.
        self._left = set() if left is None else left

    def meet(self, url: str, cluster_id: str) -> None:
        """Check the id that the node at *url* has sent. A new cluster sends none.

        A new id is adopted if it replaces the old one, or comes from an address that had the old
        one, as after a restore. A replaced cluster is never used again.

        Raises:
            OtherCluster: the node must not be used.
        """
        cluster_id = cluster_id or self.foreign_urls.get(url, "")
        if not cluster_id:
            if self._left:  # The node may be loading or about to receive a replaced cluster's data.
                raise OtherCluster("it has not joined a cluster yet")
            return
        is_replaced = random_part(cluster_id) in self._left
        is_next = not self.id or url in self._member_urls or replaces(cluster_id, self.id)
        if cluster_id != self.id and is_next and not is_replaced:
            self._adopt(url, cluster_id)
        if cluster_id == self.id:
            self._member_urls.add(url)
            self.foreign_urls.pop(url, None)
            return
        reason = f"it belongs to the cluster {cluster_id}, "
        if is_replaced:
            reason += "which was replaced; only a restart lets this process use it"
        else:
            reason += f"not to {self.id}"
        if self.foreign_urls.get(url) != cluster_id:
            self.foreign_urls[url] = cluster_id
            _log.warning("not using %s: %s", without_password(url), reason)
        raise OtherCluster(reason)

    def _adopt(self, url: str, cluster_id: str) -> None:
        former, self.id = self.id, cluster_id
        self._left.update(replaced_by(cluster_id))
        if not former:
            return
        _log.warning("%s now belongs to the new cluster %s", without_password(url), cluster_id)
        self._left.add(random_part(former))
        self._member_urls = set()
        for listener in list(self.leave_listeners):
            listener()

    def forget(self) -> None:
        """Accept any cluster again."""
        self.id = ""
        self.foreign_urls.clear()
        self._member_urls.clear()
        self._left.clear()

    @property
    def remark(self) -> str:
        """For the end of an error message: the addresses that were left out, if there are any."""
        left_out = ", ".join(map(without_password, self.foreign_urls.copy()))
        return f"; not used, because of another cluster: {left_out}" if left_out else ""


_in_use: WeakValueDictionary[frozenset[str], KnownCluster] = WeakValueDictionary()
_left: dict[frozenset[str], set[str]] = {}  # The replaced clusters. This outlives the clients.


def known_cluster(urls: Iterable[str]) -> KnownCluster:
    """The object that all clients and workers with these *urls* share, while one of them lives."""
    key = frozenset(urls)
    return _in_use.setdefault(key, KnownCluster(_left.setdefault(key, set())))


def forget_clusters(url: str | None = None) -> None:
    """For tests, which use ports again: forget which cluster was at *url*, or at any address."""
    forget_offset()
    for key in list(_left):
        if url is None or url in key:
            cluster = _in_use.get(key)
            if cluster is None:
                _left.pop(key, None)
            else:
                cluster.forget()  # Clients outlive tests, for example those of Django and Celery.
