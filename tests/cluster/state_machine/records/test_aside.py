"""The index of the tasks that have stepped aside."""

from quorate.cluster.state_machine.packing import Packer
from quorate.cluster.state_machine.records.ready.aside import Aside
from quorate.cluster.state_machine.records.tasks import AsideReason, TaskRun
from tests.cluster.state_machine.records.test_task_index import a_task


def put_aside(aside, number, reason):
    task = a_task(number)
    task.sort_key, task.run = number, TaskRun(aside=reason)
    aside.add(task)
    return task


def test_tasks_that_wait_for_space_come_last_and_by_their_workflows():
    aside = Aside()
    put_aside(aside, 3, AsideReason(workflow_number=2))
    of_oldest_workflow = put_aside(aside, 4, AsideReason(workflow_number=1))
    shunning = put_aside(aside, 5, AsideReason(shunned_tail="tail"))

    assert aside.firsts() == [shunning, of_oldest_workflow]


def test_the_index_leaves_a_removed_task_as_it_is():
    aside, reason = Aside(), AsideReason(shunned_tail="tail")
    task = put_aside(aside, 1, reason)

    aside.remove(task)

    assert (aside.lines, task.run.aside) == ({}, reason)


def test_snapshots_store_a_reason_as_a_plain_tuple():
    reason = AsideReason(shunned_tail="tail", unstarted_by=(4,), workflow_number=5)

    assert Packer().pack(reason) == Packer().pack(("tail", (4,), 5))
