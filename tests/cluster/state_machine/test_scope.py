"""What commands and queries say that they touch. `tests/gateway/access` tests the checks."""

from dataclasses import replace

import pytest

from quorate.base.values.new_task import NewTask
from quorate.base.values.timing import Timing
from quorate.cluster.state_machine.commands import RaiseVersion, Refusal
from quorate.cluster.state_machine.handlers import COMMANDS, QUERIES
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.queries import GetOperation
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.problems.queries import CountWaiting
from quorate.cluster.state_machine.read_only.searches.causes import ListCauses
from quorate.cluster.state_machine.read_only.searches.queries import CountTasks, GetTask, ListTasks
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.resubmitting.keys import CopyKeys, SavedKey
from quorate.cluster.state_machine.schedules.commands import (
    DeleteSchedule,
    PutSchedule,
    RunSchedule,
)
from quorate.cluster.state_machine.schedules.queries import GetSchedule
from quorate.cluster.state_machine.schedules.records import Definition
from quorate.cluster.state_machine.scheduling.commands import Drain, PauseQueue, Register
from quorate.cluster.state_machine.scheduling.queries import GetWorker
from quorate.cluster.state_machine.scope import (
    AddsTasks,
    AllQueues,
    ChoosesName,
    UsesQueue,
    UsesRecord,
    UsesTask,
    UsesTasks,
    UsesWorker,
)
from quorate.cluster.state_machine.store.commands import ClearBucket
from quorate.cluster.state_machine.tasks.commands import Cancel, CompleteBatch, Submit
from quorate.cluster.state_machine.tasks.queries import GetStatus

TASK = NewTask.of("a", "t", b"", "json")
IN_SHOP = TaskFilter(queue="shop")


def scope_of(request):
    return (COMMANDS | QUERIES)[type(request)].scope(request)


@pytest.mark.parametrize(
    ("asked", "items"),
    [
        (RaiseVersion(2), [AllQueues()]),
        (PauseQueue("shop"), [UsesQueue("shop")]),
        (ClearBucket("shop"), [UsesQueue("shop")]),
        (CopyKeys((SavedKey("a", "shop", b""),)), [UsesQueue("shop")]),
        (Cancel("a"), [UsesTask("a")]),
        (Drain("w"), [UsesWorker("w")]),
        (Submit((TASK,)), [AddsTasks((TASK,))]),
        (CompleteBatch((("a", 1, b""), ("b", 2, b""))), [UsesTasks(["a", "b"])]),
        (
            ActOnTasks("id", OperationKind.CANCEL, IN_SHOP),
            [UsesQueue("shop"), ChoosesName(GetOperation("id"), "id", Refusal.OPERATION_CONFLICT)],
        ),
        (GetTask("a"), []),
        (ListTasks(), []),
        (CountWaiting("shop"), [UsesQueue("shop")]),
        (ListTasks(IN_SHOP), [UsesQueue("shop")]),
        (ListCauses(), []),
        (CountTasks(OperationKind.CANCEL, IN_SHOP), [UsesQueue("shop")]),
    ],
)
def test_a_request_says_what_it_touches(asked, items):
    # Named tuples of different types can be equal.
    assert repr(list(scope_of(asked))) == repr(items)


def test_a_new_worker_uses_its_queues_and_chooses_its_id():
    *queues, name = scope_of(Register("w", "w", ("shop", "mail"), (), (), 1, "n1"))

    assert [each.queue for each in queues] == ["shop", "mail"]
    assert name == ChoosesName(GetWorker("w"), "w", Refusal.ID_CONFLICT)


def test_a_hidden_schedule_gets_the_reply_of_an_unknown_one(driver):
    command = DeleteSchedule("s")

    assert scope_of(command) == (UsesRecord(GetSchedule("s"), driver.do(command)),)


def test_the_queue_of_a_schedule_can_be_written_into_its_command():
    command = PutSchedule("s", Definition(Timing(every_ms=1), b"", TASK.spec))
    in_shop = TASK.spec._replace(queue="shop")

    later, name = scope_of(command)

    definition = command.definition._replace(spec=in_shop)
    assert later.with_spec(in_shop) == replace(command, definition=definition)
    assert name == ChoosesName(GetSchedule("s"), "s", Refusal.ID_CONFLICT)


def test_a_run_of_a_schedule_chooses_the_id_of_its_task():
    _, chosen = scope_of(RunSchedule("s", "a"))

    assert chosen == ChoosesName(GetStatus("a"), "the id a", Refusal.ID_CONFLICT)
