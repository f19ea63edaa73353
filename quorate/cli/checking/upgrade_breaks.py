"""Finds the steps of `UPGRADING.md` that concern a program, while its cluster has older rules."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Any

from quorate.base.values.new_task import DEFAULT_ATTEMPTS_META, Policy
from quorate.base.values.rule_versions import OLDEST_SERVED_VERSION, SIXTH_REPLAY_FROM
from quorate.cli.checking.findings import Finding, Findings
from quorate.client.client import Client
from quorate.worker.handler import Handler

_PENDING = (
    "it has not finished its last upgrade, so new nodes would refuse to join. Run `quorate cluster"
    " upgrade` before you replace a node"
)
_STEPS = (
    "new workflows share the object of a step's method and no longer compare it, save a model"
    " without its private attributes, and refuse eager branches. This check cannot try that on"
    " those in flight, so run your tests of each workflow with the new release"
)
_PAUSES = (
    "this workflow states no max_attempts. In new ones, a step or a child that states none either"
    " is retried for an hour and then pauses, so the handler gets no StepFailed. Raise GiveUp for a"
    " failure that it must handle. To keep today's rule, give the workflow max_attempts={}"
)
_NEWEST_TASKS = 20  # For each type, this many are searched for one that has had steps.


async def add_breaks(
    findings: Findings,
    client: Client,
    handlers: Iterable[Handler[..., Any]],
    workflow_types: Collection[str],
) -> None:
    """Add a note for each change that the cluster's upgrade or the new workers bring.

    *workflow_types* are those of the workflows in flight.
    """
    cluster = await client.call("cluster", {})
    if cluster["upgrade_pending"] and cluster["rules"] < OLDEST_SERVED_VERSION:
        findings.add([Finding("upgrade", _PENDING)], "cluster", "cluster", "UPGRADING.md")
    if cluster["rules"] < SIXTH_REPLAY_FROM:
        findings.add([Finding("upgrade", _STEPS)], "cluster", "cluster", "UPGRADING.md")
        for handler in dict.fromkeys(handlers):
            await _add_pauses(findings, client, handler, workflow_types)


async def _add_pauses(
    findings: Findings, client: Client, handler: Handler[..., Any], workflow_types: Collection[str]
) -> None:
    """Add a note if *handler* is a workflow whose steps will pause."""
    attempts, meta = handler.options.get("max_attempts"), handler.options.get("meta") or {}
    if attempts is not None and meta.get(DEFAULT_ATTEMPTS_META) != str(attempts):
        return
    if not any(name in workflow_types for name in (handler.name, *handler.former_names)):
        page = await client.tasks_page(type=handler.name, sort="newest", limit=_NEWEST_TASKS)
        if not any("replay" in task for task in page["tasks"]):
            return
    finding = Finding("upgrade", _PAUSES.format(attempts or Policy().max_attempts))
    findings.add([finding], handler.name, "handler", "UPGRADING.md")
