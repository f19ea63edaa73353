"""Builds the input for iptables and tc, and reads the packet counters from their output.

`network_namespaces` runs the programs. Packets are dropped at the receiver, so that a rule affects
one direction only. They are delayed at the sender, because tc queues only outgoing packets.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from quorate.chaos.targets.target import Condition

CHAIN = "QUORATE-CHAOS"
# A practically unlimited rate in bits per second, for links that are delayed but not throttled.
_UNSHAPED_BITS = 10_000_000_000
_FIRST_CLASS = 0x10


def rules(sources: Mapping[str, Condition], *, one_way: Collection[str] = ()) -> str:
    """Return input for `iptables-restore --noflush` that handles packets from these addresses.

    For addresses in *one_way*, only packets that contain data or open a connection are dropped. TCP
    acknowledgements still arrive, so that this node can still send to these addresses.
    """
    lines = [
        f"-A {CHAIN} -s {address}/32 {action}"
        for address, condition in sources.items()
        for action in _actions(condition, is_one_way=address in one_way)
    ]
    return "\n".join(["*filter", f":{CHAIN} - [0:0]", *lines, "COMMIT", ""])


def _actions(condition: Condition, *, is_one_way: bool) -> Iterator[str]:
    if condition.is_cut and is_one_way:
        yield "-p tcp --tcp-flags PSH PSH -j DROP"
        yield "-p tcp --syn -j DROP"
    elif condition.is_cut:
        yield "-j DROP"
    elif condition.is_reset:
        # Let TCP resets pass. If both nodes rejected them, neither node would get a reset.
        yield "-p tcp ! --tcp-flags RST RST -j REJECT --reject-with tcp-reset"
    elif condition.loss:
        yield f"-m statistic --mode random --probability {condition.loss:.4f} -j DROP"


def packets_stopped(listing: str) -> int:
    """Return how many packets the rules stopped, from `iptables --list CHAIN -nvx`."""
    rows = (line.split() for line in listing.splitlines())  # Packets, bytes, target, …
    return sum(int(row[0]) for row in rows if len(row) > 2 and row[2] in {"DROP", "REJECT"})


def queues(interface: str, targets: Mapping[str, Condition]) -> str:
    """Return input for `tc -batch`: one queue per address in *targets*. Other packets skip them."""
    lines = [f"qdisc add dev {interface} root handle 1: htb"]
    for number, (address, condition) in enumerate(targets.items(), start=_FIRST_CLASS):
        rate = condition.bytes_per_second
        bits = _UNSHAPED_BITS if rate is None else max(8, int(rate * 8))
        lines.append(f"class add dev {interface} parent 1: classid 1:{number:x} htb rate {bits}bit")
        if condition.delay_seconds:
            lines.append(
                f"qdisc add dev {interface} parent 1:{number:x} handle {number:x}: "
                f"netem delay {condition.delay_seconds * 1000:.3f}ms"
            )
        lines.append(
            f"filter add dev {interface} parent 1: protocol ip u32"
            f" match ip dst {address}/32 flowid 1:{number:x}"
        )
    return "\n".join([*lines, ""])


def packets_queued(classes: str) -> int:
    """Return how many packets passed the queues, from the output of `tc -s class show`."""
    rows = (line.split() for line in classes.splitlines())  # `Sent 300 bytes 5 pkt …`
    return sum(int(row[3]) for row in rows if row[:1] == ["Sent"])
