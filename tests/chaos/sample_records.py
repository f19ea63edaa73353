"""Sample records for reports: a run that passed, one that failed, and one with hostile text."""

from __future__ import annotations

from datetime import UTC, datetime

from quorate.base.values.events import Event
from quorate.chaos.checkers import CHECKERS
from quorate.chaos.checkers.evidence import Evidence, Fault, Observation
from quorate.chaos.checkers.verdicts import Status, Verdict, broken, held, inconclusive
from quorate.chaos.lab.cluster import Expectation, OutputLine
from quorate.chaos.lab.history import Row, Type
from quorate.chaos.report import Record

NODES = ("node1", "node2", "node3")
BEGAN = datetime(2026, 1, 31, 12, 0, 0, tzinfo=UTC).timestamp()
PROMISES = tuple(checker.name for checker in CHECKERS if checker.name != "witness")
HOSTILE = (
    "<script>alert(1)</script>",
    "\"><img src=http://evil.invalid/x onerror='alert(2)'>",
    "</style></svg></textarea>--><!--",
    "javascript:alert(3) &lt;b&gt; &#x3c;i&#x3e;",
    "\x00\x1b[31m \u202etxt.exe\u202c \ud800",
)


def row(
    at: float, node: str, type_: Type = Type.OK, *, took: float = 0.01, f: str = "submit"
) -> Row:
    """A history row for one request. If its outcome is unknown, the row has no reply time."""
    returned = float("inf") if type_ is Type.INFO else at + took
    value = {"id": "a"} if type_ is Type.OK else "no_quorum"
    return Row("client1", f, {"id": "a", "node": node}, "r", at, returned, type_, value, node, 7)


def rows() -> list[Row]:
    """Ten seconds of traffic. node1 is isolated from the fourth to the seventh second."""
    found = []
    for tick in range(100):
        at = tick / 10
        for node in NODES:
            if node == "node1" and 4 <= at < 7:
                type_ = Type.INFO if tick % 3 else Type.FAIL
                found.append(row(at, node, type_, took=5.0))
            else:
                found.append(row(at, node, took=0.002 * (1 + tick % 7)))
        found.append(row(at, NODES[tick % 3], f="task"))
    return found


def sights() -> list[Observation]:
    """node1 leads term 1 until the fifth second, and node2 leads term 2 after that."""
    found = []
    for tick in range(100):
        at = tick / 10
        for node in NODES:
            leader, term = ("node1", 1) if at < 5 else ("node2", 2)
            role = "leader" if node == leader else "follower"
            found.append(Observation(at, node, role, term, tick, tick, "ab" * 16))
    return found


def log(node: str, *lines: str) -> str:
    """The log of a node: one line per second from the third second on."""
    stamped = [
        f"2026-01-31T12:00:{second:02}.000Z INFO {node} cluster.raft {line}"
        for second, line in enumerate(lines, start=3)
    ]
    return "\n".join(stamped) + "\n"


def held_record() -> Record:
    """A network cut of three seconds that broke no promise."""
    faults = [
        Fault("cut off from the other nodes", "node1", 4.0, 7.0, {"held back": 3401}),
        Fault("killed", "worker1", 5.0, 6.0, {"processes ended": 1}),
    ]
    return Record(
        name="leader-in-the-minority",
        question="A network partition isolates the leader, with clients on both sides."
        " Who can write?",
        prediction_prompt="For how long do two nodes claim to lead?",
        prediction="About a second, and only one of them commits.",
        ran_on="3 nodes and 2 workers, as processes on one host",
        command="quorate chaos run leader-in-the-minority",
        status=Status.HELD,
        why="A leader that hears no majority for a second steps down.",
        next_run="Run it with --break",
        next_command="quorate chaos run leader-in-the-minority --break",
        promises=PROMISES,
        verdicts={checker.name: held(1000) for checker in CHECKERS},
        expectations=[Expectation("node1 steps down within 2 s", "1.02 s", is_met=True)],
        story=[
            OutputLine(0.5, "steady state: node1 leads; clients write through every node"),
            OutputLine(4.0, "cut off from the other nodes: node1"),
            OutputLine(5.02, "as expected: node1 steps down within 2 s; seen: 1.02 s"),
            OutputLine(7.0, "healed: node1 (cut off from the other nodes; held back: 3401)"),
        ],
        evidence=Evidence(rows=rows(), observations=sights(), faults=faults, nodes=NODES),
        logs={"node1": log("node1", "leads term 1", "hears nobody", "follows term 2")},
        began=BEGAN,
    )


def broken_record() -> Record:
    """A run with a lost task, an unmet expectation and an inconclusive promise."""
    lost = row(1.0, "node1")
    event = Event(9, 0, 2, 1_500, "completed", "a", "default", "completed", "w", 41)
    sight = sights()[0]
    fault = Fault("killed", "node1", 4.0, 7.0, {})
    verdicts: dict[str, Verdict] = {checker.name: held(1000) for checker in CHECKERS}
    verdicts["total queue"] = broken(300, "1 of 300 acknowledged tasks was lost", lost, event)
    verdicts["not vacuous"] = inconclusive(
        0, "the fault 'killed' on node1 had no effect", fault, sight, "a"
    )
    whole = held_record()
    return Record(
        name="kill-the-leader, broken on purpose",
        question=whole.question,
        prediction_prompt=whole.prediction_prompt,
        status=Status.BROKEN,
        why="One of two nodes is not a majority.",
        promises=PROMISES,
        verdicts=verdicts,
        expectations=[Expectation("the others go on within 2 s", "inf s", is_met=False)],
        story=[OutputLine(3.0, "NOT as expected: the others go on within 2 s; seen: inf s")],
        evidence=whole.evidence,
    )


def hostile_record() -> Record:
    """A run with scripts and markup in every text from the cluster or the user."""
    bad = " ".join(HOSTILE)
    asked = {"id": bad, "node": bad}
    told = Row(bad, bad, asked, bad, 1.0, 2.0, Type.FAIL, bad, bad, 7)
    event = Event(1, 0, 1, 1, bad, bad, bad, bad, bad, 1, 1, bad, bad)
    sight = Observation(1.0, bad, bad, 1, 1, 1, bad)
    fault = Fault(bad, bad, 1.0, 2.0, {bad: 1})
    verdicts: dict[str, Verdict] = {
        checker.name: broken(1, bad, told, event, sight, fault, bad) for checker in CHECKERS
    }
    return Record(
        name=bad,
        question=bad,
        prediction_prompt=bad,
        prediction=bad,
        ran_on=bad,
        command=bad,
        status=Status.BROKEN,
        why=bad,
        next_run=bad,
        next_command=bad,
        promises=PROMISES,
        verdicts=verdicts,
        expectations=[Expectation(bad, bad, is_met=False)],
        story=[OutputLine(1.0, bad)],
        evidence=Evidence(rows=[told], observations=[sight], faults=[fault], nodes=(bad,)),
        logs={bad: f"2026-01-31T12:00:01.000Z ERROR {bad}\n{bad}\n{{{bad}\n"},
        began=BEGAN,
    )
