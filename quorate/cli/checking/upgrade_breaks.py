"""Finds the steps of `UPGRADING.md` that concern a program, while its cluster has older rules."""

from __future__ import annotations

from quorate.base.values.rule_versions import OLDEST_SERVED_VERSION, SIXTH_REPLAY_FROM
from quorate.cli.checking.findings import Finding, Findings
from quorate.client.client import Client

_PENDING = (
    "it has not finished its last upgrade, so new nodes would refuse to join. Run `quorate cluster"
    " upgrade` before you replace a node"
)
_STEPS = (
    "new workflows share the object of a step's method and no longer compare it, save a model"
    " without its private attributes, and refuse eager branches. This check cannot try that on"
    " those in flight, so run your tests of each workflow with the new release"
)


async def add_breaks(findings: Findings, client: Client) -> None:
    """Add a note for each change that the cluster's upgrade or the new workers bring."""
    cluster = await client.call("cluster", {})
    if cluster["upgrade_pending"] and cluster["rules"] < OLDEST_SERVED_VERSION:
        findings.add([Finding("upgrade", _PENDING)], "cluster", "cluster", "UPGRADING.md")
    if cluster["rules"] < SIXTH_REPLAY_FROM:
        findings.add([Finding("upgrade", _STEPS)], "cluster", "cluster", "UPGRADING.md")
