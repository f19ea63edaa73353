"""All timeouts are proportional to the election timeout."""

from __future__ import annotations

from quorate.cluster.raft.interfaces import Timing
from quorate.cluster.settings import ELECTION_SECONDS


def test_the_usual_election_timeout_gives_the_usual_timings() -> None:
    assert Timing.of(ELECTION_SECONDS) == Timing()


def test_all_timings_go_with_the_election_timeout() -> None:
    assert Timing.of(5.0) == Timing(
        election_min=5.0,
        election_max=10.0,
        heartbeat=1.0,
        leader_fallback=10.0,
        joint_start=50.0,
        silence=20.0,
    )


def test_a_short_election_timeout_does_not_close_connections_between_two_pings() -> None:
    assert Timing.of(0.05).silence == Timing().silence
