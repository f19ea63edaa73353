"""The list of all checks, and what each says if it finds nothing. It does no I/O."""

from __future__ import annotations

from quorate.cli.doctor import cluster_checks, host_checks, work_checks
from quorate.cli.doctor.findings import Finding, Level, merged
from quorate.cli.doctor.survey import Survey

_CHECKS = (
    ("nodes", cluster_checks.nodes, "all members answer, and are connected"),
    ("quorum", cluster_checks.quorum, "there is a leader with a majority"),
    ("versions", cluster_checks.versions, "the nodes run the same version"),
    ("settings", cluster_checks.settings, "the nodes agree on the shared settings"),
    ("hashes", cluster_checks.hashes, "no node has halted or diverged"),
    ("clocks", cluster_checks.clocks, "the clocks agree"),
    ("maintenance", cluster_checks.maintenance, "nothing is held or refused"),
    ("workers", work_checks.workers, "no task waits long for a worker, and no slot is blocked"),
    ("tasks", work_checks.tasks, "no task is failing or stuck, and none expired or was skipped"),
    ("space", host_checks.space, "the disks and the quotas have room"),
    ("disks", host_checks.disks, "syncs are quick, and no file is damaged"),
    ("backups", host_checks.backups, "no regular backup is overdue"),
    ("certificates", host_checks.certificates, "none expires within two weeks"),
    ("tokens", host_checks.tokens, "none expires within two weeks"),
    ("protection", host_checks.protection, "nothing is missing"),
)
_NEED_METRICS = frozenset({"maintenance", "space", "disks", "backups", "tokens"})


def examine(survey: Survey) -> list[Finding]:
    """Run all checks, and return at least one finding for each.

    If no node responds, or nodes of several clusters do, only the first check runs.
    """
    is_one_cluster = survey.answering and len(survey.clusters) <= 1
    return [
        finding._replace(check=name)
        for name, check, ok_message in (_CHECKS if is_one_cluster else _CHECKS[:1])
        for finding in merged(check(survey)) or [_nothing_found(survey, name, ok_message)]
    ]


def _nothing_found(survey: Survey, check: str, ok_message: str) -> Finding:
    unread = tuple(node.id for node in survey.answering if not node.samples)
    if unread and check in _NEED_METRICS:
        advice = "Add the node's own address to --url, and use a token for all queues."
        return Finding(Level.UNKNOWN, "its metrics could not be read", advice, unread)
    return Finding(Level.OK, ok_message)
