"""How a session puts leases together to batches, and counts their slots."""

from quorate.worker.outcomes import Completed
from quorate.worker.session.actions import StartBatch
from quorate.worker.session.description import Description
from quorate.worker.session.session import Session


class Worker:
    def __init__(self, slots=1):
        self.now = 0.0
        description = Description(
            name="w", slots=slots, queues=(), types=(), batches={"t": {"size": 3}}
        )
        self.session = Session(description, lambda: "w", lambda: self.now)
        self.session.connected()
        for answer in ({"heartbeat_seconds": 5}, {}):
            self.session.replied(self.session.take_actions()[-1], 200, answer)

    def push(self, *tokens, batch, last=None, **fields):
        leases = [
            {"id": str(each), "lease_token": each, "type": "t", "cancel_requested": False}
            for each in tokens
        ]
        for lease in leases:
            lease.update(fields)
            lease["batch"] = {"id": batch, "more": lease["lease_token"] != last}
        self.session.pushed("leased", leases)

    def order(self, lost=(), cancel=()):
        self.session.ordered({"lost": lost, "cancel": cancel, "drain": False})

    def started(self):
        batches = [each for each in self.session.take_actions() if isinstance(each, StartBatch)]
        return [[lease["lease_token"] for lease in each.leases] for each in batches]


def test_a_batch_starts_when_its_last_lease_has_arrived():
    worker = Worker()
    worker.push(1, 2, batch=1)
    worker.now = 0.5
    worker.session.return_overdue()

    worker.push(3, batch=1, last=3)

    assert worker.started() == [[1, 2, 3]]


def test_a_batch_that_is_arriving_is_renewed_unless_it_lacks_a_slot():
    worker = Worker()
    worker.push(1, 2, batch=1)
    assert worker.session.leases.renewed == {1, 2}

    worker.push(3, batch=1, last=3)
    worker.push(4, batch=4)
    assert worker.session.leases.renewed == {1, 2, 3}


def test_a_batch_that_has_timed_out_frees_its_limits_in_one_heartbeat():
    worker = Worker()
    worker.push(1, 2, batch=1, last=2, timeout=1)
    worker.order(lost=[1, 2])

    worker.session.finished(1, Completed(None))
    worker.session.finished(2, Completed(None))

    assert "release" not in [getattr(each, "name", "") for each in worker.session.take_actions()]
    assert not worker.session.leases.renewed


def test_a_batch_does_not_wait_for_ever_for_a_lease_that_has_ended():
    worker = Worker(slots=2)
    worker.push(1, 2, batch=1)
    worker.push(4, 5, batch=4)
    assert worker.started() == [[1, 2]]

    worker.now = 1.0
    worker.session.return_overdue()

    assert worker.started() == [[4, 5]]


def test_a_prefetched_batch_starts_after_the_last_outcome_without_its_ended_items():
    worker = Worker()
    worker.push(1, 2, batch=1, last=2)
    worker.push(3, 4, 5, batch=3, last=5)
    worker.order(lost=[3], cancel=["5"])

    worker.session.finished(1, Completed(None))
    assert worker.started() == [[1, 2]]
    worker.session.finished(2, Completed(None))
    assert worker.started() == [[4]]


def test_a_batch_blocks_one_slot_when_all_its_leases_are_lost():
    worker = Worker(slots=4)
    worker.push(1, 2, 3, batch=1, last=3)

    worker.order(lost=[1, 2])
    assert not worker.session.blocked
    worker.order(lost=[3])
    assert len(worker.session.blocked) == 1
    assert worker.session.holds_only(worker.session.blocked)
