"""Which pod the chart's rollout replaces next. test_rollout.py runs it with Kubernetes."""

from __future__ import annotations

import runpy
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

SCRIPT = Path(__file__).resolve().parents[2] / "deploy/helm/quorate/files/rollout.py"
plan = runpy.run_path(str(SCRIPT))["plan"]


def pod(name, words):
    """A pod that is `old` or `new`, and perhaps `unready`, `down`, `ending` or `absent`."""
    revision, _, state = words.partition(" ")
    ending = {"deletionTimestamp": "2030-01-01T00:00:00Z"} if state == "ending" else {}
    made = {
        "metadata": {"name": name, "labels": {"controller-revision-hash": revision}, **ending},
        "status": {
            "conditions": [{"type": "Ready", "status": str(state in {"", "ending"})}],
            "containerStatuses": [
                {"name": "node", "state": {"waiting" if state == "down" else "running": {}}}
            ],
        },
    }
    return None if state == "absent" else made


def replaced(described, **status):
    pods = {f"q-{n}": pod(f"q-{n}", words) for n, words in enumerate(described.split(", "))}
    usual = {"observedGeneration": 2, "updateRevision": "new", "availableReplicas": len(pods)}
    chosen, _line = plan({"metadata": {"generation": 2}, "status": usual | status}, pods)
    return chosen and chosen["metadata"]["name"]


@pytest.mark.parametrize(
    ("pods", "expected"),
    [
        ("old, old, old", "q-2"),
        ("old, old, new", "q-1"),
        ("new, new, new", None),
        ("new down, old, old", None),
        ("old ending, old, old", None),
        ("old absent, old, old", None),
        ("old, old, new unready", None),
        ("old down, old, old", "q-0"),
        ("old unready, old, old", "q-0"),
        ("new down, old unready, old", None),  # The leader's quorum depends on the unready node.
        ("old down, old unready, old", "q-0"),
        ("old unready, old unready, new unready", "q-1"),  # There is no quorum to lose.
        ("new down, old, old, old, old", None),
    ],
)
def test_a_pod_is_replaced_only_if_the_quorum_does_not_need_it(pods, expected):
    assert replaced(pods) == expected


@pytest.mark.parametrize("status", [{"observedGeneration": 1}, {"availableReplicas": 2}])
def test_the_rollout_waits_for_the_status_of_the_statefulset(status):
    assert replaced("old, old, new", **status) is None
