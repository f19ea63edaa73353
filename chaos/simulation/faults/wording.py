"""Describes each kind of fault, and each crash point, in a sentence for people."""

from __future__ import annotations

from quorate.chaos.simulation.faults.fault import LEADER, Fault

ENDINGS = {"kill": "killed", "cut_power": "without power"}
REPAIRS = ("heal", "start_all", "mend_disks", "correct_clock")  # These kinds undo faults.
IF_HEALTHY = "if the cluster is healthy, "
# The numbers in braces are the positions of the fault's arguments.
SENTENCES = {
    "kill": "{0} is killed",
    "cut_power": "{0} loses power, and may lose what it has not synced to its disk",
    "crash": "a crash is prepared: {0} will be {4} for {3:.2f} s {2} it {1}",
    "stop": "{0} is asked to shut down",
    "start_all": "all nodes that are down start again",
    "upgrade": "{0} is upgraded to the newest release",
    "pause": "{0} freezes for {1:.2f} s",
    "isolate": "{0} is cut off from the other nodes",
    "part": "the network separates {all} from any other nodes",
    "cut": "messages from {0} to {1} are blocked",
    "mute": "messages from {0} to the other nodes are blocked",
    "deafen": "messages from the other nodes to {0} are blocked",
    "bridge": "the network splits in two, and only {0} reaches both halves",
    "ring": "the network becomes a ring, in which messages reach only neighbours",
    "reset": "the connection between {0} and {1} breaks",
    "refuse": "new connections from and to {0} are refused",
    "slow_link": "messages from and to {0} take {1:.2f} to {2:.2f} s",
    "slow_way": "messages from {0} to {1} take {2:.2f} to {3:.2f} s",
    "throttle": "the links of {0} carry only {1:,.0f} bytes a second",
    "cut_clients": "the clients cannot reach {0}",
    "heal": "the network is repaired",
    "slow_disk": "the disk of {0} takes {1:.2f} to {2:.2f} s for each sync",
    "fail_sync": "the next sync of the disk of {0} will fail",
    "fill_disk": "the disk of {0} is full",
    "mend_disks": "all disks work normally again",
    "flip_bit": "one bit flips on the disk of {0}",
    "wipe": "{0} is killed, and gets an empty disk",
    "skew": "the clock of {0} is off by {1:+,.0f} ms, or else another wrong clock is corrected",
    "skew_all": "all clocks are off by {0:+,.0f} ms",
    "correct_clock": "the clock of {0} is corrected",
    "sleep_all": "all hosts sleep for {0:,.0f} ms",
    "add_member": "the operator begins to add a node",
    "remove_member": "the operator begins to remove {0}",
    "replace_member": "the operator begins to replace {0} with a new node",
    "change_leader": "the operator asks the leader to hand over to {0}",
    "corrupt": IF_HEALTHY + "a bug corrupts the state of {0} at its next entry",
}
_HEAL_SENTENCES = {
    "isolate": "no node is cut off any more",
    "part": "the partition ends",
    "cut": "the links that were blocked one by one work again",
    "mute": "nodes that could not send can send again",
    "deafen": "nodes that could not receive can receive again",
    "bridge": "the two halves of the network are joined again",
    "ring": "the network is no longer a ring",
    "refuse": "new connections are accepted again",
    "cut_clients": "the clients reach all nodes again",
    **dict.fromkeys(("slow_link", "slow_way", "throttle"), "all links are fast again"),
}
# What a node does at a crash point. The longest key with which the point's name begins applies.
_MOMENTS = {
    "bodies.": "changes a file with large values",
    "driver.after_delivery_ahead": "has sent entries that its own disk does not have yet",
    "driver.after_durable": "has written to its log, but not yet told the others",
    "driver.after_durable_delivery": "has written to its log, and told the others",
    "driver.after_tick": "has checked its timers",
    "driver.before_delivery": "is about to send its messages",
    "driver.before_generation": "is about to write to its log",
    "driver.before_taking_part": "is about to join the others after a start",
    "driver.before_tick": "is about to check its timers",
    "engine.after_apply": "has applied entries",
    "engine.after_campaign": "has become a candidate",
    "engine.after_change": "has appended a change of the members",
    "engine.before_apply": "is about to apply an entry",
    "engine.before_binding": "is about to admit a member's new disk",
    "engine.before_campaign": "is about to become a candidate",
    "engine.before_change": "is about to change the members",
    "engine.before_compaction": "is about to drop entries that a snapshot covers",
    "engine.before_configured": "learns of a change of the members",
    "engine.before_form": "is forming the new cluster",
    "engine.before_hand_over": "is about to hand over the leadership",
    "engine.before_pre_vote_granted": "is about to grant a pre-vote",
    "engine.before_step_down": "learns that its term is over",
    "engine.before_truncation": "is about to delete conflicting entries",
    "engine.before_unbinding": "notices that a member has lost its disk",
    "engine.before_vote": "is about to vote",
    "engine.elected": "has won an election",
    "engine.log_restarted": "continues its log from a snapshot",
    "identity.": "stores the identity of its disk",
    "log.": "creates, rewrites or removes a file of its log",
    "log.after_sync": "has synced its log",
    "log.before_write": "is about to write to its log",
    "replica.before_answers": "has applied an entry, but not yet answered the clients",
    "replica.before_entry": "is about to apply an entry",
    "replica.before_forward": "is about to pass writes on to the leader",
    "sequencer.before": "is about to append an entry",
    "sequencer.begins": "begins to accept writes as the leader",
    "snapshot.": "takes, sends or installs a snapshot",
    "storage.": "creates, replaces or removes a file",
    "storage.before_sync": "has written to a file, but not yet synced it",
    "transport.": "opens, checks or closes a connection",
}


def in_words(fault: Fault, *, leader: str) -> str:
    """Describe *fault*. *leader* is the node that the target `LEADER` means now."""
    args = [leader if arg == LEADER else arg for arg in fault.args]
    match fault.kind, args:
        case "heal", [kind]:
            return _HEAL_SENTENCES.get(str(kind), SENTENCES["heal"])
        case "change_leader", []:
            args = ["another node"]
        case "cut" | "reset", [one, other] if one == other:
            return f"nothing happens, because {one} has no link to itself"
        case "crash", [name, point, count, seconds, how]:
            when = "the next time" if count == 1 else f"the {_ordinal(int(count))} time"
            args = [name, moment_of(str(point)), when, seconds, ENDINGS[str(how)]]
    return SENTENCES[fault.kind].format(*args, all=" and ".join(map(str, args)))


def moment_of(point: str) -> str:
    """What a node does at the crash *point*, such as `is about to vote`."""
    key = max(filter(point.startswith, _MOMENTS), key=len, default=None)
    return f"reaches {point}" if key is None else _MOMENTS[key]


def _ordinal(number: int) -> str:
    last = 0 if number % 100 in (11, 12, 13) else number % 10
    return str(number) + {1: "st", 2: "nd", 3: "rd"}.get(last, "th")
