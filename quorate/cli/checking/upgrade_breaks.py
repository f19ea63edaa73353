"""Finds the steps of `UPGRADING.md` that concern a program, while its cluster has older rules."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cli.applying import overwritten_settings
from quorate.cli.checking.findings import Finding, Findings
from quorate.client.client import Client
from quorate.conversion.encryption.keys import has_keys
from quorate.worker.handler import Handler
from quorate.worker.loading.declared import Modules
from quorate.worker.schedules import schedules_of
from quorate.worker.settings import async_types

_PENDING = (
    "it has not finished its last upgrade, so new nodes would refuse to join. Run `quorate cluster"
    " upgrade` before you replace a node"
)
_REPLAYS = (
    "new workflows get stricter rules, which this check cannot try on those in flight. Run your"
    " tests of each workflow with the new release"
)
_KEYS = (
    "workers with encryption keys encrypt the result of each step without a return annotation."
    " Annotate the steps, or give the keys to all that read these workflows"
)
_ASYNC = (
    "a worker without --slots runs up to 104 async tasks at once, not 4. Enlarge their pools of"
    " connections, or pass --slots 4"
)
_AT_MOST_ONCE = (
    "max_attempts=1 will mean at most once, so a crash or a short drain fails the task. To run it"
    " again then, allow more attempts, and raise GiveUp"
)
_CATCH_UP = (
    'with catch_up="all", up to 100 runs will wait for an unfinished task, and none is skipped'
)
_OVERWRITTEN = "a worker will replace its settings in the cluster with the declared ones"


async def add_breaks(
    findings: Findings, client: Client, handlers: Mapping[str, Handler[..., Any]], modules: Modules
) -> None:
    """Add a note for each change that the cluster's upgrade or the new workers bring."""
    cluster = await client.call("cluster", {})
    if cluster["rules"] >= NEWEST_VERSION:
        return
    is_behind = cluster["upgrade_pending"] and cluster["rules"] < NEWEST_VERSION - 1
    for text, applies in ((_PENDING, is_behind), (_REPLAYS, True), (_KEYS, has_keys())):
        if applies:
            findings.add([Finding("upgrade", text)], "cluster", "cluster", "UPGRADING.md")
    for text, type_ in _of_handlers(handlers):
        findings.add([Finding("upgrade", text)], "handlers", "handler", type_)
    for name, stated in schedules_of(handlers.values()).items():
        if stated.options.get("catch_up") == "all" and stated.options.get("overlap") != "allow":
            findings.add([Finding("upgrade", _CATCH_UP)], stated.task.type, "schedule", name)
    for kind, name in await overwritten_settings(client, modules):
        findings.add([Finding("upgrade", _OVERWRITTEN)], name, kind, name)


def _of_handlers(handlers: Mapping[str, Handler[..., Any]]) -> Iterator[tuple[str, str]]:
    yield from ((_ASYNC, type_) for type_ in async_types(handlers))
    for type_, handler in handlers.items():
        if handler.options.get("max_attempts") == 1:
            yield _AT_MOST_ONCE, type_
