"""The checks of the whole cluster: links, quorum, versions, settings, hashes, clocks, maintenance.

They do no I/O.
"""

from __future__ import annotations

from collections.abc import Iterator

from quorate.base.lineage import describe_old, describe_other, replaces
from quorate.base.values.rule_versions import FIRST_VERSION
from quorate.cli.doctor.findings import Finding, Level, origin
from quorate.cli.doctor.progress import BEHIND_ENTRIES, is_led_by, progress
from quorate.cli.doctor.survey import Node, Survey
from quorate.cluster.raft.membership import LOST_MAJORITY, majority_is_lost
from quorate.cluster.raft.retirement import OLD_NODES
from quorate.gateway.access.shared_settings import SharedSettings
from quorate.runtime.wording import format_ms

CLOCK_SECONDS = 1.0  # How far a node's clock may be from the majority's.
OWN_CLOCK_SECONDS = 5.0  # And from this host's, which is measured less exactly.
_BUGS = "docs/operating/disaster-recovery.md#halted-or-diverged-nodes"
_TROUBLE_ADVICE = {
    "halted": f"Do not delete any data directory, and follow {_BUGS}.",
    "diverged": f"It repairs itself once. If it stays out of service, follow {_BUGS}.",
    "disputed": f"Save a backup of each node, and follow {_BUGS}.",
}


def nodes(survey: Survey) -> Iterator[Finding]:
    """All members answer, reach each other, and keep up."""
    if len(survey.clusters) > 1:
        yield from _clusters(survey)
        return
    known = {origin(node.url) for node in survey.nodes if node.url}
    for url, reason in survey.failures.items():
        if origin(url) not in known:
            level = Level.WARNING if survey.answering else Level.ERROR
            advice = "Check --url, QUORATE_TOKEN, and whether the node runs."
            yield Finding(level, f"cannot ask {origin(url)}", advice, detail=reason)
    for node in survey.nodes:
        if node.view:
            yield from _links(node, survey)
        else:
            yield _unresponsive(node, survey)
    if old := {name for node in survey.answering for name in node.view["old_nodes"]}:
        advice = f"Their disks may have tasks that this cluster lacks: follow {OLD_NODES}."
        yield Finding(Level.WARNING, describe_old(old), advice)


def _clusters(survey: Survey) -> Iterator[Finding]:
    """Report nodes of several clusters. They cannot be compared, so other advice could harm."""
    for id_, urls in sorted(survey.clusters.items()):
        message = f"belongs to the cluster {id_}, one of {len(survey.clusters)} at these addresses"
        advice = f"Delete no data. Check --url, or after a restore follow {OLD_NODES}."
        if any(replaces(other, id_) for other in survey.clusters):
            advice = f"A restore has replaced this cluster. Stop its nodes, and follow {OLD_NODES}."
        elif any(replaces(id_, other) for other in survey.clusters):
            advice = "This is the restored cluster. Keep its data."
        detail = ", ".join(sorted(map(origin, urls.values())))
        yield Finding(Level.ERROR, message, advice, tuple(sorted(urls)), detail)


def _unresponsive(node: Node, survey: Survey) -> Finding:
    for view in survey.views:
        for member in view["members"]:
            if member["id"] == node.id and (theirs := member["other_cluster"]):
                message = describe_other(theirs, own_id=view["cluster_id"] or "")
                advice = f"Delete no data, and follow {OLD_NODES}."
                return Finding(Level.ERROR, message, advice, (node.id,))
    detail = survey.failures.get(node.url or "") or node.error
    members = (member for view in survey.views for member in view["members"])
    if any(member["id"] == node.id and member["reachable"] for member in members):
        message = "is connected to the other nodes, but does not answer over HTTP"
        advice = "Add its address to --url. If that does not help, read its log."
        return Finding(Level.WARNING, message, advice, (node.id,), detail)
    advice = "Read its log, and start it again. If its disk is lost, replace the node."
    if _is_forming(survey):
        advice = "Read its log, and start it."
    elif not any(view["quorum"] for view in survey.views):
        advice = f"Read its log, and start it again. If its disk is lost, follow {LOST_MAJORITY}."
    return Finding(Level.ERROR, "does not answer", advice, (node.id,), detail)


def _links(node: Node, survey: Survey) -> Iterator[Finding]:
    answering = {other.id for other in survey.answering}
    members = {member["id"]: member for member in node.view["members"]}
    if node.id not in members:
        advice = "Add it with `quorate cluster add`, or stop it."
        yield Finding(Level.WARNING, "is not a member", advice, (node.id,))
        return
    unreachable = (id_ for id_, member in members.items() if not member["reachable"])
    if lost := [id_ for id_ in unreachable if id_ in answering]:
        advice = "Check the network, --cluster, and that all nodes have the same secret and CA."
        yield Finding(Level.ERROR, f"is not connected to {', '.join(lost)}", advice, (node.id,))
    for other in members[node.id]["waits_for"]:
        message = f"has an older copy of its data, and does not vote until {other} is back"
        advice = f"Start {other}, or run `quorate cluster continue-without {other}` if it is lost."
        yield Finding(Level.ERROR, message, advice, (node.id,))
    yield from _lag(node, survey)


def _lag(node: Node, survey: Survey) -> Iterator[Finding]:
    behind = max(view["commit_index"] for view in survey.views) - node.view["applied_index"]
    advice = "If it does not catch up, look at its processor, disk and network."
    so_far = progress(node.view, survey.views)
    is_empty = node.view["rules"] == FIRST_VERSION and behind > BEHIND_ENTRIES
    if is_empty or node.id in _new_disks(survey):
        if not any(view["quorum"] for view in survey.views):
            advice = "Only a leader can send it the data: see `quorum` below."
        message = "has a new disk, and does not vote until it has all data"
        detail = f"it {so_far}" if so_far else None
        yield Finding(Level.WARNING, message, advice, (node.id,), detail)
    elif so_far and node.view["received_bytes"] is not None:
        yield Finding(Level.WARNING, f"is catching up, and {so_far}", advice, (node.id,))
    elif behind > BEHIND_ENTRIES:
        yield Finding(Level.WARNING, f"is {behind:,} log entries behind", advice, (node.id,))


def _is_forming(survey: Survey) -> bool:
    return all(view["forming"] for view in survey.views)


def _new_disks(survey: Survey) -> list[str]:
    """The ids of the members with a new disk, going by the newest view or a lost majority."""
    views = [survey.newest_view, *(view for view in survey.views if view["majority_lost"])]
    members = (member for view in views for member in view["members"])
    return sorted({member["id"] for member in members if member["new_disk"]})


def quorum(survey: Survey) -> Iterator[Finding]:
    """There is a leader, and the cluster can lose a node."""
    leaderless = tuple(node.id for node in survey.answering if not node.view["quorum"])
    survivors = ", ".join(node.id for node in survey.answering if node.view["majority_lost"])
    if survivors:
        advice = f"Waiting does not help. Keep the data of {survivors}, and follow {LOST_MAJORITY}."
        yield Finding(Level.ERROR, majority_is_lost(_new_disks(survey)), advice)
    elif len(leaderless) == len(survey.answering):
        advice = (
            "Bring a majority of the nodes back into service. Do not delete their data. If their"
            f" disks are lost, follow {LOST_MAJORITY}."
        )
        if _is_forming(survey):
            advice = "A new or restored cluster needs all the nodes of --cluster. Start the others."
        if any(view["trouble"] for view in survey.views):
            advice = "The cause is a bug: see `hashes` below."
        yield Finding(Level.ERROR, "there is no leader, so no tasks are accepted", advice)
    elif cut_off := tuple(node.id for node in survey.answering if _is_cut_off(node, survey)):
        advice = "Check the network between the nodes."
        yield Finding(Level.ERROR, "sees no leader with a quorum", advice, cut_off)
    count = max(len(view["members"]) for view in survey.views)
    if count < 3:
        noun = "nodes" if count > 1 else "node"
        message = f"the cluster has {count} {noun}, and stops if one fails"
        yield Finding(Level.WARNING, message, "Run three nodes: see `quorate cluster add --help`.")


def _is_cut_off(node: Node, survey: Survey) -> bool:
    """Whether the node sees no quorum. That is normal while it gets its data from a leader."""
    view = node.view
    if view["quorum"] or (view["forming"] and view["leader"]):
        return False
    is_receiving = view["received_bytes"] is not None
    return not (is_receiving and any(is_led_by(view, other) for other in survey.views))


def versions(survey: Survey) -> Iterator[Finding]:
    """All nodes run the same version, and use its features."""
    by_node = {
        node.id: (node.view["version"], _has_newer_rules(node, survey)) for node in survey.answering
    }
    if len(set(by_node.values())) > 1:
        listing = ", ".join(
            f"{id_} {version}{' (newer rules)' if is_pending else ''}"
            for id_, (version, is_pending) in by_node.items()
        )
        advice = "Finish the upgrade: see docs/operating/operating.md."
        yield Finding(Level.WARNING, f"the nodes run different versions: {listing}", advice)
    elif any(is_pending for _, is_pending in by_node.values()):
        advice = "Once all nodes run it and you will not roll back, run `quorate cluster upgrade`."
        yield Finding(Level.WARNING, "the features of the new version are not enabled", advice)


def _has_newer_rules(node: Node, survey: Survey) -> bool:
    """Whether the node's release has newer rules than those that the cluster uses.

    A node that has yet to reach the cluster's rules reports them as a pending upgrade. So for such
    a node, the up-to-date nodes of the same release decide.
    """
    rules = max(view["rules"] for view in survey.views)
    if rules == FIRST_VERSION:
        return False
    current = [view for view in survey.views if view["rules"] == rules]
    if node.view in current:
        return bool(node.view["upgrade_pending"])
    version = node.view["version"]
    return any(view["upgrade_pending"] for view in current if view["version"] == version)


def settings(survey: Survey) -> Iterator[Finding]:
    """All nodes have the same shared settings."""
    for name in SharedSettings._fields:
        by_node = {node.id: repr(node.view[name] or None) for node in survey.answering}
        if len(set(by_node.values())) > 1:
            message = f"the nodes have different values of --{name.replace('_', '-')}"
            advice = "Give all nodes the same value, and restart them one by one."
            detail = ", ".join(f"{id_} {value}" for id_, value in by_node.items())
            yield Finding(Level.WARNING, message, advice, detail=detail)


def hashes(survey: Survey) -> Iterator[Finding]:
    """No node has halted, and the nodes have the same state at the same log index."""
    for node in survey.answering:
        if trouble := node.view["trouble"]:
            advice = _TROUBLE_ADVICE.get(trouble["kind"], f"Follow {_BUGS}.")
            message = f"has {trouble['message']}"
            yield Finding(Level.ERROR, message, advice, (node.id,), trouble["error"])
        elif node.view["heals"] or node.view["evidence_files"]:
            message = "has halted or diverged earlier, and has kept the evidence"
            yield Finding(Level.WARNING, message, f"Report the bug: see {_BUGS}.", (node.id,))
    differing = [index for index, seen in survey.hashes.items() if len(set(seen.values())) > 1]
    if differing:
        by_node = sorted(survey.hashes[differing[0]].items())
        listing = ", ".join(f"{id_} {value[:8]}" for id_, value in by_node)
        message = f"the states differ at log entry {differing[0]}: {listing}"
        yield Finding(Level.ERROR, message, _TROUBLE_ADVICE["disputed"])


def clocks(survey: Survey) -> Iterator[Finding]:
    """The clocks agree with each other, and with this host's."""
    for node in survey.answering:
        error, other = node.view["clock_error"], "the majority's"
        if abs(error) <= CLOCK_SECONDS:
            error, other = node.clock_ahead_seconds, "this host's"
            if abs(error) <= OWN_CLOCK_SECONDS:
                continue
        direction = "ahead of" if error > 0 else "behind"
        message = f"its clock is {format_ms(1000 * abs(error))} {direction} {other}"
        yield Finding(Level.WARNING, message, "Check NTP on the hosts.", (node.id,))


def maintenance(survey: Survey) -> Iterator[Finding]:
    """No operator has stopped any work, and the nodes' own work succeeds."""
    newest = survey.newest_view
    if newest["maintenance"]:
        message = "the cluster is in maintenance mode, and accepts no tasks"
        yield Finding(Level.WARNING, message, "When you are done, run `quorate maintenance off`.")
    if count := newest["refused_types"]:
        advice = "`quorate maintenance` lists them, and `quorate maintenance accept` allows one."
        yield Finding(Level.WARNING, f"task types that an operator has refused: {count}", advice)
    for node in survey.answering:
        if count := node.metric("upkeep_failures_total"):
            message = f"errors in its upkeep since it started: {count:.0f}"
            advice = f"Its log has the traceback. Report the bug: see {_BUGS}."
            yield Finding(Level.WARNING, message, advice, (node.id,))
