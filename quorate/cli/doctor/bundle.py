"""The bundle for a bug report: one JSON document that its sender can read.

It must contain neither tasks' data nor secrets. So it keeps all numbers, but keeps strings only in
the fields that are listed here. A string in a field that a later release adds is left out.
"""

from __future__ import annotations

import platform
from collections.abc import Iterable, Sequence
from importlib.metadata import version
from typing import Any

from prometheus_client.samples import Sample

from quorate.cli.doctor.findings import Finding
from quorate.cli.doctor.survey import Node, Survey
from quorate.client.failover import Object
from quorate.protocol.wire import timestamps

LEFT_OUT = "(left out)"
# The fields of `GET /cluster` whose texts a node writes, or its operator.
_PLAIN_FIELDS = frozenset({
    "node_id", "role", "leader", "state_hash", "version", "cluster_id", "members.other_cluster",
    "members.id", "members.raft", "members.http", "members.role", "members.waits_for",
    "certificates.http-tls-cert", "certificates.http-tls-client-ca",
    "certificates.tls-cert", "certificates.tls-ca",
    "trouble.kind", "trouble.message", "trouble.commands", "trouble.traceback",
})  # fmt: skip
# Their label `limit` names a quota, and no limit of the user.
_BY_QUOTA = ("quorate_tasks_evicted_total", "quorate_eviction_age_seconds")
# The values of other labels, such as `queue`, are names that users have chosen.
_PLAIN_LABELS = frozenset({
    "code", "evictable", "kind", "le", "level", "member", "method", "node_id", "operation",
    "option", "outcome", "route", "status", "version",
})  # fmt: skip


def bundle(survey: Survey, findings: Sequence[Finding]) -> Object:
    aliases: dict[tuple[str, str], str] = {}
    return {
        "created_at": timestamps.format_ms(survey.now_ms),
        "doctor": {
            "quorate": version("quorate"),
            "python": platform.python_version(),
            "platform": platform.platform(),
        },
        "findings": [finding._replace(detail=None).as_object() for finding in findings],
        "hashes": survey.hashes,
        "nodes": [_node(node, aliases) for node in survey.nodes],
    }


def _node(node: Node, aliases: dict[tuple[str, str], str]) -> Object:
    return {
        "id": node.id,
        "cluster": _without_texts(node.view, "") or None,
        "metrics": [_sample(sample, aliases) for sample in node.samples],
        "log": [_entry(entry) for entry in node.log],
    }


def _without_texts(value: Any, path: str) -> Any:
    if isinstance(value, dict):
        return {
            name: _without_texts(item, f"{path}.{name}".lstrip(".")) for name, item in value.items()
        }
    if isinstance(value, list):
        return [_without_texts(item, path) for item in value]
    return LEFT_OUT if isinstance(value, str) and path not in _PLAIN_FIELDS else value


def _sample(sample: Sample, aliases: dict[tuple[str, str], str]) -> str:
    """A line as in `/metrics`. A user's name gets the same alias on all nodes."""
    labels = []
    for label, value in sample.labels.items():
        is_plain = label in _PLAIN_LABELS or sample.name in _BY_QUOTA
        text = value if is_plain else aliases.setdefault((label, value), f"#{len(aliases) + 1}")
        labels.append(f"{label}={text}")
    return f"{sample.name}{{{','.join(labels)}}} {sample.value!r}".replace("{}", "")


def _entry(entry: Object) -> Object:
    commands: Iterable[Object] = entry["commands"]
    return {
        **{name: entry.get(name) for name in ("index", "term", "wall_time", "commit_seconds")},
        "commands": " ".join(str(command.get("op")) for command in commands),
    }
