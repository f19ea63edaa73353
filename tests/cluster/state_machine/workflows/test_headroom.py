"""A full cluster drains by itself: the oldest workflows borrow the last eighth of the quota."""

import pytest

from quorate.base.values.new_task import Extras
from quorate.base.values.rule_versions import HEADROOM_FROM, STEP_SUBMISSIONS_FROM
from quorate.base.values.step_values import FIFTH_REPLAY, FOURTH_REPLAY
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.disk.part import SetDiskQuota
from quorate.cluster.state_machine.memory import disk_quota
from quorate.cluster.state_machine.read_only.wanted_slots import CountMissingSlots
from quorate.cluster.state_machine.scheduling.commands import Offer, PauseQueue, ResumeQueue
from quorate.cluster.state_machine.tasks.commands import Cancel, Submit
from quorate.cluster.state_machine.workflows.steps import headroom
from tests.cluster.state_machine.read_only.problems.test_counts import stuck
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver, new, saved, sleep

EIGHTH = 100_000
PART = b"x" * 30_000


class Cluster(WorkflowDriver):
    """Its disk has eight `EIGHTH`s for tasks. Each task is of the type `t`."""

    replay = FIFTH_REPLAY

    def __init__(self, *ids, version=HEADROOM_FROM, slots=1):
        super().__init__(version)
        self.do(SetDiskQuota("n1", 3 * 8 * EIGHTH))
        for task_id in ids:
            self.put(task_id, type="t", queue=task_id if task_id == "paused" else "default")
        queues = ("default", "paused")
        self.slots, self.able = slots, {"runs_steps": True, "replay": self.replay, "queues": queues}

    def fill(self, eighths=7):
        """Let a workflow take so much, and wait for a signal. Then start the worker."""
        self.start("ballast")
        self.add("ballast", saved("s", b"x" * int(eighths * EIGHTH)))
        self.suspend("ballast", "signal:go#1")
        self.worker("w", self.slots, **self.able)
        return self

    def leave(self, *ids):
        for task_id in ids:
            self.suspend(task_id, "")
        self.reload()

    def told(self):
        return {lease.task_id: lease.lacks_space for lease in self.leases()}

    def borrow(self, task_id, parts):
        self.add(task_id, saved(f"s{self.index}", PART * parts), sleep(f"z{self.index}", 5_000))
        self.suspend(task_id, f"z{self.index - 1}")

    def run_all(self, program):
        """Run each workflow through the steps of *program*, which gets its id, for ten seconds."""
        most = 0
        for _ in range(10):
            while leases := self.leases():
                for lease in leases:
                    self._take_step(lease, program)
                most = max(most, disk_quota.unended(self.machine.state))
            self.after(1_000)
        return most

    def _take_step(self, lease, program):
        task_id = lease.task_id
        known = self.steps(task_id)
        steps = program(task_id) if lease.type == "t" else []
        names = [getattr(step, "name", None) or step.spec.type for step in steps]
        left = [name for name in names if name not in known or known[name].status == "open"]
        if not left:
            self.complete(task_id, result=PART if lease.type == "returns" else b"1")
        elif left[0] in known or lease.lacks_space:
            self.suspend(task_id, left[0] if left[0] in known else "")
        else:
            self.add(task_id, steps[names.index(left[0])])


def child(parent, type_, payload=b""):
    return new(f"{parent}.{type_}", type=type_)._replace(payload=payload)


PROGRAMS = {
    "saves and sleeps": lambda _: [saved("a", PART), sleep("b")],
    "in stages": lambda _: [saved("a", PART), sleep("b"), saved("c", PART), sleep("d"), saved("e")],
    "large child": lambda id_: [child(id_, "takes", PART), sleep("b"), child(id_, "tiny")],
    "large result": lambda id_: [child(id_, "returns"), sleep("b"), child(id_, "tiny")],
}


@pytest.mark.slow
@pytest.mark.parametrize("name", PROGRAMS)
def test_workflows_that_need_more_than_the_quota_together_all_complete(name):
    ids = [f"w{number}" for number in range(32)]
    cluster = Cluster(*ids, slots=4).fill(0)

    most = cluster.run_all(PROGRAMS[name])
    cluster.run_all(PROGRAMS[name])
    cluster.run_all(PROGRAMS[name])

    assert not [id_ for id_ in ids if cluster.find(id_) and cluster.status(id_) != "completed"]
    assert most < 10 * EIGHTH


def test_a_result_is_accepted_and_the_page_tells_the_run_to_leave():
    cluster = Cluster("a").fill(6)
    before = cluster.page("a").lacks_space

    reply = cluster.add("a", saved("s", PART * 9))

    assert (before, reply.status, cluster.page("a").lacks_space) == (False, "processing", True)


def test_a_worker_of_the_last_release_is_refused_and_not_told():
    cluster = Cluster("a")
    cluster.able["replay"] = FOURTH_REPLAY
    cluster.fill()

    assert cluster.add("a", saved("s"), replay=FOURTH_REPLAY).refusal is Refusal.CLUSTER_FULL
    assert cluster.told() == {"a": False}


def test_children_are_refused_unless_the_workflow_may_go_on():
    cluster = Cluster("a").fill()
    refused = cluster.add("a", child("a", "c"))
    cluster.leave("a")

    assert (refused.refusal, "disk_bytes_max" in refused.detail) == (Refusal.CLUSTER_FULL, True)
    assert cluster.add("a", child("a", "c")).status == "processing"


def test_the_oldest_goes_on_with_its_children_and_the_others_hold_no_slot():
    cluster = Cluster("a", "b", slots=3).fill()
    first = cluster.told()
    cluster.leave("b", "a")
    cluster.leave("b")  # It has borrowed first, and so it may go on.
    cluster.add("a", saved("s", PART * 2), child("a", "c"))
    cluster.leave("b")

    assert first == {"a": True, "b": True}
    assert cluster.told() == {"a": False, "a.c": False}
    assert cluster.task("b").waiting_for == "space"
    assert stuck(cluster) == {"full_cluster disk_bytes_max": 1}
    assert cluster.machine.answer(CountMissingSlots(("default",))) == {"default": 0}


def test_the_next_ones_borrow_in_turn_until_half_of_the_headroom_is_owed():
    cluster = Cluster(*"abc", slots=3).fill()
    cluster.leave(*"abc")
    turns = [cluster.held()]
    for task_id in "ab":
        cluster.borrow(task_id, 1)
        turns.append(cluster.held())
    cluster.after(5_000)

    assert turns == [["a"], ["b"], []]
    assert cluster.told() == {"a": False, "b": True}


def test_a_workflow_that_needs_more_than_the_headroom_waits_until_there_is_space():
    cluster = Cluster("a").fill()
    cluster.leave("a")
    cluster.add("a", saved("s", PART * 4))
    cluster.leave("a")
    waited = cluster.task("a").waiting_detail
    cluster.do(Cancel("ballast", force=True))
    cluster.add("a", saved("t"))

    assert "(disk_bytes_max)" in waited
    assert (cluster.told(), cluster.machine.state.of(headroom.Debts).total) == ({"a": False}, 0)


def test_an_older_workflow_that_cannot_borrow_does_not_hold_up_the_oldest_borrower():
    cluster = Cluster(*"abcd", slots=4).fill()
    cluster.leave(*"bcd")
    for task_id, parts in (("b", 1), ("c", 0), ("d", 4)):
        cluster.borrow(task_id, parts)
    cluster.after(5_000)
    cluster.leave(*"acd")
    before = cluster.told()
    cluster.complete("b")

    assert (before, cluster.told()) == ({"b": False}, {"c": False})


def test_a_paused_queue_does_not_keep_the_turn():
    cluster = Cluster("paused", "b", slots=2).fill()
    cluster.do(PauseQueue("paused"))
    cluster.leave("paused", "b")
    paused = cluster.held(), stuck(cluster)
    cluster.do(ResumeQueue("paused"))

    assert (paused, cluster.held()) == ((["b"], {}), ["b", "paused"])


def test_a_change_of_a_step_lets_a_workflow_try_to_end():
    cluster = Cluster("a", "b", slots=2).fill()
    cluster.leave("a", "b")
    cluster.signal("b")

    assert cluster.told() == {"a": False, "b": True}


def test_a_cancelled_workflow_may_compensate_at_once():
    cluster = Cluster("a", "b", slots=2).fill()
    cluster.leave("a", "b")
    cluster.do(Cancel("b"))

    assert cluster.told() == {"a": False, "b": False}


def test_a_restart_is_accepted_and_ends_the_debt():
    cluster = Cluster("a").fill()
    cluster.leave("a")
    cluster.add("a", saved("s", PART * 4))

    assert cluster.restart("a", PART).status == "pending"
    assert cluster.machine.state.of(headroom.Debts).by_root == {}


def test_a_task_gets_one_small_signal_that_it_has_not_read():
    cluster = Cluster("a").fill(8.1)

    replies = [cluster.signal("ballast", "other", payload) for payload in (PART, b"1", b"2")]

    assert [getattr(reply, "refusal", None) is None for reply in replies] == [False, True, False]


def test_tasks_are_prefetched_past_a_workflow_that_cannot_go_on():
    cluster = Cluster(*"abcd").fill()
    cluster.leave("a")
    cluster.add("a", saved("s", PART * 4))
    cluster.do(Offer("w", 2, 1, is_standing=True, ahead=(("t", 5),)))
    cluster.leave("a")

    assert cluster.held() == list("bcd")


def test_the_memory_quota_counts_too():
    cluster = Cluster("a").fill(1)
    cluster.machine.state.memory_bytes_max = cluster.machine.bytes_used

    assert headroom.full_quota(cluster.machine.state) == "memory_bytes_max"


def submit_from(cluster, origin, id_version=8):
    task = new(f"01234567-89ab-{id_version}def-9123-456789abcdef", type="other")
    reply = cluster.do(Submit((task._replace(extras=Extras(origin=origin)),)))
    return getattr(reply, "refusal", None)


@pytest.mark.parametrize(
    ("version", "origin", "options", "refusal"),
    [
        (STEP_SUBMISSIONS_FROM, "a", {}, None),
        (STEP_SUBMISSIONS_FROM - 1, "a", {}, Refusal.CLUSTER_FULL),
        (STEP_SUBMISSIONS_FROM, "a", {"id_version": 7}, Refusal.CLUSTER_FULL),
        (STEP_SUBMISSIONS_FROM, "ballast", {}, Refusal.CLUSTER_FULL),
        (STEP_SUBMISSIONS_FROM, "gone", {}, Refusal.CLUSTER_FULL),
    ],
)
def test_only_the_step_of_a_running_workflow_submits_beyond_the_limit_of_new_tasks(
    version, origin, options, refusal
):
    cluster = Cluster("a", version=version).fill(6)

    assert submit_from(cluster, origin, **options) is refusal


def test_in_a_full_cluster_only_a_borrower_submits_and_owes_that():
    cluster = Cluster("a", version=STEP_SUBMISSIONS_FROM).fill(6)
    cluster.add("a", saved("s", PART * 3))
    assert submit_from(cluster, "a") is Refusal.CLUSTER_FULL
    cluster.leave("a")
    assert cluster.told() == {"a": False}

    assert submit_from(cluster, "a") is None

    assert cluster.machine.state.of(headroom.Debts).total > 0
