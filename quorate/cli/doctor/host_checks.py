"""The checks of each node's installation: disk, backups, certificates, tokens and protection.

They do no I/O.
"""

from __future__ import annotations

from collections.abc import Iterator
from urllib.parse import urlsplit

from quorate.cli.doctor.findings import Finding, Level, origin, size
from quorate.cli.doctor.survey import Node, Survey
from quorate.node.config import Address
from quorate.protocol.wire import timestamps
from quorate.runtime.wording import format_ms

LOW_SPACE_SHARE = 0.1  # Of the disk quota.
SMALL_NODE_SHARE = 0.95  # Of the cluster's quota.
FULL_SHARE = 0.8  # Of what unfinished tasks may use.
EVICTION_SECONDS = 3_600
SLOW_SYNC_SECONDS = 0.1  # For the 99th percentile.
BACKUP_INTERVALS = 2  # A backup that has not failed may take an interval to be written.
EXPIRY_SECONDS = 14 * 86_400


def space(survey: Survey) -> Iterator[Finding]:
    """The disks have space for the quota, and the quotas have space for new tasks."""
    for node in survey.answering:
        yield from _free_space(node)
        yield from _node_quotas(node)
    newest = survey.newest_view
    for name, what, option in (
        ("unfinished_bytes", "memory", "--memory-bytes-max"),
        ("unfinished_stored_bytes", "disk space", "--disk-bytes-max"),
    ):
        if (most := newest[f"{name}_max"]) and newest[name] > FULL_SHARE * most:
            share = newest[name] / most
            message = f"unfinished tasks and dead letters use {share:.0%} of their {what}"
            advice = f"Start more workers, resume or delete dead letters, or raise {option}."
            yield Finding(Level.WARNING, message, advice)
    yield from _evictions(survey)


def _evictions(survey: Survey) -> Iterator[Finding]:
    limits = {
        sample.labels["limit"]
        for node in survey.answering
        for sample in node.samples
        if sample.name == "quorate_eviction_age_seconds" and sample.value < EVICTION_SECONDS
    }
    for limit in sorted(limits):
        yield Finding(
            Level.WARNING,
            f"the {limit} for tasks is nearly full, so finished tasks were removed before their "
            "retention was over in the last hour",
            f"Raise --{limit}-bytes-max, or shorten the retention of results that nobody reads.",
        )


def _free_space(node: Node) -> Iterator[Finding]:
    free, quota = node.view["disk_free_bytes"], node.view["disk_bytes_max"]
    if free is None:
        yield Finding(Level.UNKNOWN, "does not report its free disk space", None, (node.id,))
    elif quota and free < (allowed := quota - node.view["disk_bytes"]):
        yield Finding(
            Level.ERROR if free < LOW_SPACE_SHARE * quota else Level.WARNING,
            f"its disk has {size(free)} free, but its quota lets it write {size(allowed)} more",
            "Free some space or enlarge the disk, because a node stops when its disk is full. A "
            "lower --disk-bytes-max also helps, but may remove finished tasks.",
            (node.id,),
        )


def _node_quotas(node: Node) -> Iterator[Finding]:
    for what, node_metric, cluster_metric in (
        ("disk", "disk_max_bytes", "cluster_disk_max_bytes"),
        ("memory", "memory_max_bytes", "state_max_bytes"),
    ):
        local, quota = node.metric(node_metric), node.metric(cluster_metric)
        if local and quota and local < SMALL_NODE_SHARE * quota:
            message = f"has room for {size(local)} of the cluster's {what} quota of {size(quota)}"
            advice = "Follow QuorateNodeTooSmall in docs/operating/alerts.md."
            yield Finding(Level.WARNING, message, advice, (node.id,))


def disks(survey: Survey) -> Iterator[Finding]:
    """The disks sync quickly, and have lost nothing."""
    for node in survey.answering:
        ids = (node.id,)
        seconds = node.view["sync_seconds"] or 0
        advice = "Look for other programs that use the disk, and avoid network disks."
        if node.metric("disk_too_slow"):
            yield Finding(Level.ERROR, "its disk is too slow to serve requests", advice, ids)
        elif seconds > SLOW_SYNC_SECONDS:
            message = f"syncs took up to {format_ms(1000 * seconds)} in the last minute"
            yield Finding(Level.WARNING, message, advice, ids)
        if count := node.view["damaged_files"]:
            advice = "Check the disk, and replace it if this happens again."
            yield Finding(Level.WARNING, f"damaged files since it started: {count}", advice, ids)
        if node.view["missing_bodies"]:
            message = "lacks the data of tasks, and cannot fetch it"
            advice = "Follow QuorateBodiesMissing in docs/operating/alerts.md."
            yield Finding(Level.ERROR, message, advice, ids)
        if node.view["lost_backups"]:
            advice = (
                "Give lost-….backup in its data directory to `quorate resubmit`, and remove it."
            )
            yield Finding(Level.ERROR, "has saved tasks that the cluster has lost", advice, ids)


def backups(survey: Survey) -> Iterator[Finding]:
    """Some node makes regular backups, and each such node has a recent one."""
    has_backups = False
    advice = "Look for `backup failed` in its log."
    for node in survey.answering:
        age, interval = node.view["backup_age_seconds"], node.view["backup_interval_seconds"]
        if age is None or interval is None:
            continue
        has_backups = True
        if age > BACKUP_INTERVALS * interval:
            since, usual = format_ms(1000 * age), format_ms(1000 * interval)
            message = f"has made no backup for {since}, instead of one in {usual}"
            yield Finding(Level.ERROR, message, advice, (node.id,))
        elif node.metric("backup_failing"):
            message = "the backup that was last due has failed, or is incomplete"
            yield Finding(Level.ERROR, message, advice, (node.id,))
    if not has_backups:
        advice = "Give a node --backup-dir, unless you run `quorate backup` regularly."
        yield Finding(Level.WARNING, "no node that answers makes regular backups", advice)


def certificates(survey: Survey) -> Iterator[Finding]:
    """No certificate expires within two weeks."""
    reported = set()
    for node in survey.answering:
        for option, expires_at in node.view["certificates"].items():
            expiry_ms = timestamps.parse(expires_at) or 0
            reported.add(expiry_ms)
            is_reloaded = option.startswith("http")
            advice = "Replace the file." if is_reloaded else "Replace it, and restart the node."
            for finding in _expiry(f"--{option}", expiry_ms, survey, advice):
                yield finding._replace(nodes=(node.id,))
    for url, expiry_ms in survey.served_expiries_ms.items():
        if expiry_ms not in reported:
            yield from _expiry(f"the certificate of {origin(url)}", expiry_ms, survey, "Renew it.")


def _expiry(what: str, expiry_ms: int, survey: Survey, advice: str) -> Iterator[Finding]:
    left = (expiry_ms - survey.now_ms) / 1000
    if left <= 0:
        yield Finding(Level.ERROR, f"{what} expired {format_ms(-1000 * left)} ago", advice)
    elif left < EXPIRY_SECONDS:
        yield Finding(Level.WARNING, f"{what} expires in {format_ms(1000 * left)}", advice)


_ACCESS_FAULTS = {
    "tokens_file": (
        "its tokens file is invalid, so it uses the former content, and would not start again",
        "Correct the file. The node's log has the error.",
    ),
    "issuer": (
        "it cannot get the keys of an issuer, so logins and new keys fail",
        "The node's log names the issuer and the error.",
    ),
    "audit_reads_by": (
        "a pattern of --audit-reads-by matches no token and no issuer, so it records nothing",
        "Compare it with the names in the tokens file. A person's name begins with the issuer's.",
    ),
}


def tokens(survey: Survey) -> Iterator[Finding]:
    """The access settings work, and no token expires within two weeks."""
    advice = "Replace it if it is still needed, and delete it from the tokens file."
    for node in survey.answering:
        for name, labels, value, *_ in node.samples:
            if name == "quorate_token_remaining_seconds" and value < EXPIRY_SECONDS:
                text = "a token has expired"
                if value > 0:
                    text = f"a token expires in {format_ms(1000 * value)}"
                yield Finding(Level.WARNING, text, advice, (node.id,), labels["token"])
            elif name == "quorate_access_faults" and value and labels["kind"] in _ACCESS_FAULTS:
                yield Finding(Level.WARNING, *_ACCESS_FAULTS[labels["kind"]], (node.id,))


def protection(survey: Survey) -> Iterator[Finding]:
    """Requests need a token, the nodes prove who they are, and what leaves a host is encrypted."""
    for node in survey.answering:
        flags = node.view["protection"]
        for finding in (*_http_findings(node, flags), *_raft_findings(node, flags)):
            yield finding._replace(nodes=(node.id,))


def _http_findings(node: Node, flags: dict[str, bool]) -> Iterator[Finding]:
    # For a node that listens on all addresses, `node.url` has the host of its Raft address.
    members = node.view["members"]
    bound = next((member["http"] for member in members if member["id"] == node.id), None)
    is_exposed = any(map(_is_exposed, filter(None, (bound, node.url))))
    if not flags["tokens"] and not flags["client_certificates"]:
        who = "who can reach it" if is_exposed else "on its host"
        yield Finding(
            Level.ERROR if is_exposed else Level.WARNING,
            f"needs no token, so everybody {who} may read and change everything",
            "Give it --tokens-file: see docs/operating/access.md.",
        )
    if is_exposed and not flags["https"]:
        advice = "Give it --http-tls-cert, unless its network is private or a proxy ends TLS."
        yield Finding(Level.WARNING, "serves plain HTTP, which shows tokens and data", advice)


def _raft_findings(node: Node, flags: dict[str, bool]) -> Iterator[Finding]:
    members = node.view["members"]
    if flags["second_secret"]:
        advice = "Finish replacing the secret: see docs/operating/rotation.md."
        yield Finding(Level.WARNING, "accepts a second secret", advice)
    if len(members) == 1:
        return
    advice = "Stop all nodes, and start them with the same --secret-file."
    if not flags["secret"] and not flags["raft_tls"]:
        yield Finding(Level.WARNING, "has no secret, so any program can pose as a node", advice)
    elif not flags["secret"] and flags["tokens"]:
        yield Finding(Level.WARNING, "has no secret, so it cannot show the other nodes", advice)
    if not flags["raft_tls"] and any(_is_exposed(f"//{member['raft']}") for member in members):
        advice = "Unless their network is private, use --tls-cert: see docs/operating/deploy.md."
        yield Finding(Level.WARNING, "sends tasks to the other nodes without TLS", advice)


def _is_exposed(url: str) -> bool:
    return not Address(urlsplit(url).hostname or "", 0).is_loopback
