"""The hash covers codes since version 4, and before that replies as they were released.

`tests/fixtures/test_recordings.py` compares whole logs. It does not reach the limits tested here.
"""

import pytest

from quorate.base.values.events import Event
from quorate.base.values.new_task import Idempotency, TaskSpec
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.base.values.timing import Timing
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.flow_control import changes as flow_changes
from quorate.cluster.state_machine.flow_control.commands import SetLimit, SetQueue
from quorate.cluster.state_machine.hashing import hashed_values
from quorate.cluster.state_machine.idempotency import idempotency_keys
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations import bulk_operations
from quorate.cluster.state_machine.operations.commands import PurgeQueue
from quorate.cluster.state_machine.records.settings import LimitSettings, QueueSettings
from quorate.cluster.state_machine.schedules import changes as schedule_changes
from quorate.cluster.state_machine.schedules.commands import PutSchedule
from quorate.cluster.state_machine.schedules.records import Definition
from quorate.cluster.state_machine.scheduling import paused_queues
from quorate.cluster.state_machine.scheduling.commands import PauseQueue
from quorate.cluster.state_machine.tasks.commands import Accepted, SubmittedTask
from tests.cluster.state_machine.conftest import Driver

EVENT = Event(1, 0, 1, 40, "failed", "a", detail="broken")
UNKNOWN = Refused(Refusal.TASK_UNKNOWN, "no such task", ("task_unknown", "a"))
ACCEPTED = Accepted("a", TaskStatus.FAILED)


@pytest.mark.parametrize("version", [3, NEWEST_VERSION])
def test_the_hash_tells_replies_and_events_apart(version):
    new = SubmittedTask("a", TaskStatus.PENDING, is_duplicate=False)
    outcomes = [
        ([ACCEPTED], []),
        ([UNKNOWN], []),
        ([UNKNOWN._replace(refusal=Refusal.LEASE_LOST)], []),
        ([(new, UNKNOWN)], []),
        ([(UNKNOWN, new)], []),
        ([ACCEPTED], [EVENT]),
        ([ACCEPTED], [EVENT._replace(kind="completed")]),
        ([ACCEPTED], [EVENT._replace(task_id="b")]),
        ([ACCEPTED], [EVENT._replace(schedule="hourly")]),
        ([ACCEPTED], [EVENT._replace(by="somebody")]),
    ]

    hashed = {repr(hashed_values(version, *outcome)) for outcome in outcomes}

    assert len(hashed) == len(outcomes)


@pytest.mark.parametrize("version", [3, NEWEST_VERSION])
def test_a_refusal_may_be_reworded(version):
    reworded = UNKNOWN._replace(detail="unknown task")

    assert hashed_values(version, [reworded], []) == hashed_values(version, [UNKNOWN], [])


def test_the_newest_hash_covers_no_text_of_an_event():
    assert hashed_values(4, [], [EVENT._replace(detail="failed")]) == hashed_values(4, [], [EVENT])


def test_a_refusal_that_no_old_release_gives_is_hashed_by_its_code():
    refused = Refused(Refusal.UPGRADE_PENDING, "too early")

    assert hashed_values(3, [refused], []) == [["upgrade_pending"], []]


@pytest.mark.parametrize(
    ("module", "limit", "command", "message"),
    [
        (
            paused_queues,
            "PAUSED_MAX",
            PauseQueue("q"),
            "0 queues are paused, which is the limit: resume some",
        ),
        (
            flow_changes,
            "SET_QUEUES_MAX",
            SetQueue("q", QueueSettings(1)),
            "0 queues have settings, which is the limit: reset some",
        ),
        (
            flow_changes,
            "LIMITS_MAX",
            SetLimit("api", LimitSettings(1)),
            "a cluster can have at most 0 named limits: delete one first",
        ),
        (
            bulk_operations,
            "OPEN_MAX",
            PurgeQueue("purge", "q"),
            "0 operations are not finished yet, which is the limit: try again later",
        ),
        (
            schedule_changes,
            "SCHEDULES_MAX",
            PutSchedule(
                "s", Definition(Timing(every_ms=1), b"", TaskSpec("t", "json", schedule="s"))
            ),
            "a cluster can have at most 0 schedules: delete one first",
        ),
    ],
)
def test_a_limit_is_hashed_with_its_released_message(monkeypatch, module, limit, command, message):
    monkeypatch.setattr(module, limit, 0)
    driver = Driver(3)

    refused = driver.do(command)

    assert hashed_values(3, [refused], []) == [[(refused.refusal, message)], []]


def test_the_limit_of_idempotency_keys_is_hashed_with_its_released_message(driver, monkeypatch):
    monkeypatch.setattr(idempotency_keys, "KEYS_MAX", 0)

    refused = driver.submit("a", idempotency=Idempotency("key", b"body"))

    message = (
        "0 idempotency keys are remembered, which is the limit: try again later, or without one"
    )
    assert hashed_values(1, [refused], []) == [[("idempotency_full", message)], []]
