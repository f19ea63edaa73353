"""What only a node can see of its installation: free disk space, certificates and protection.

It only reports. `/cluster` and `/metrics` show it, and `quorate doctor` and the alerts judge it.
"""

from __future__ import annotations

import shutil
from pathlib import Path

from quorate.cluster.settings import ReplicaSettings
from quorate.gateway.access.authenticator import Authenticator
from quorate.gateway.access.certificates import authority_expiry_ms, chain_expiry_ms
from quorate.gateway.access.tls import ServerTls
from quorate.protocol import types


class Installation:
    """The installation of one node."""

    def __init__(
        self, settings: ReplicaSettings, authenticator: Authenticator, https: ServerTls | None
    ) -> None:
        self._data = settings.data
        self._https = https
        self.protection: types.Protection = {
            "tokens": not authenticator.is_open,
            "https": https is not None,
            "client_certificates": https is not None and https.verifies_clients,
            "secret": settings.secret is not None,
            "second_secret": settings.second_secret is not None,
            "raft_tls": settings.tls is not None,
        }
        # A node loads these files only at its start, so later changes must not count.
        self._raft_expiries_ms: dict[str, int | None] = {}
        if settings.tls is not None:
            self._raft_expiries_ms = {
                "tls-cert": chain_expiry_ms(Path(settings.tls.certificate)),
                "tls-ca": authority_expiry_ms(
                    Path(settings.tls.authority), used_by=Path(settings.tls.certificate)
                ),
            }

    def free_bytes(self) -> int | None:
        """How much the file system of the data directory can still take; None if it is unknown."""
        try:
            disk = shutil.disk_usage(self._data)
        except OSError:
            return None
        return disk.free if disk.total else None  # Some network file systems report no sizes.

    def expiries_ms(self) -> dict[str, int]:
        """When the certificates in use expire, in Unix time, by the option that names the file."""
        https = {} if self._https is None else self._https.files.value.expiries_ms
        return {name: ms for name, ms in (https | self._raft_expiries_ms).items() if ms is not None}
