"""Finds the steps of `UPGRADING.md` that concern a program, while its cluster has older rules."""

from __future__ import annotations

from quorate.base.values.rule_versions import OLDEST_SERVED_VERSION
from quorate.cli.checking.findings import Finding, Findings
from quorate.client.client import Client

_PENDING = (
    "it has not finished its last upgrade, so new nodes would refuse to join. Run `quorate cluster"
    " upgrade` before you replace a node"
)


async def add_breaks(findings: Findings, client: Client) -> None:
    """Add a note for each change that the cluster's upgrade or the new workers bring."""
    cluster = await client.call("cluster", {})
    if cluster["upgrade_pending"] and cluster["rules"] < OLDEST_SERVED_VERSION:
        findings.add([Finding("upgrade", _PENDING)], "cluster", "cluster", "UPGRADING.md")
