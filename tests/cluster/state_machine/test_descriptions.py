"""How `/cluster/log` shows commands. `tests/cluster/test_codec.py` tests whole entries."""

import pytest

from quorate.base.values.new_task import Idempotency, NewTask, TypeOptions
from quorate.base.values.timing import Timing
from quorate.cluster.state_machine.archive.commands import WithRows
from quorate.cluster.state_machine.archiving.removals import BlockChange, RemoveArchived
from quorate.cluster.state_machine.archiving.repairs import RebuildPage
from quorate.cluster.state_machine.commands import Signed
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.operations.archived_tasks import ActOnFound
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.resubmitting.keys import CopyKeys, SavedKey
from quorate.cluster.state_machine.schedules.commands import Plan, PlanSchedules, PutSchedule
from quorate.cluster.state_machine.schedules.records import Definition
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.cluster.state_machine.tasks.commands import Cancel, Complete, Fail, Submit

META = (("team", "secret"),)
TASK = NewTask.of("a", "t", b"secret", "json", meta=META, idempotency=Idempotency("k", b"secret"))


def described(command):
    return COMMANDS[type(command)].describe(command)


@pytest.mark.parametrize(
    "command",
    [
        Submit((TASK,)),
        Complete("a", 1, b"secret"),
        CopyKeys((SavedKey("a", "default", b"secret", tenant="secret"),)),
        SetTypeOptions(("t",), (TypeOptions("t", meta=META),)),
        ActOnTasks("id", OperationKind.CANCEL, TaskFilter(meta=META)),
        ActOnTasks("id", OperationKind.CANCEL, TaskFilter(text="secret")),
        PutSchedule("s", Definition(Timing(every_ms=1), TASK.payload, TASK.spec, TASK.extras)),
    ],
    ids=lambda command: command.op,
)
def test_payloads_metadata_and_searched_texts_are_not_shown(command):
    assert "secret" not in repr(described(command))


def test_limits_are_shown_only_if_a_task_has_some():
    limited = NewTask.of("b", "t", b"", "json", limits=(("api", 1),))

    tasks = described(Submit((TASK, limited)))["tasks"]

    assert [task.get("limits") for task in tasks] == [None, [["api", 1]]]


def test_a_long_string_is_cut():
    assert described(Fail("a", 1, "x" * 201))["error"] == "x" * 200 + "… 201 characters"


def test_a_signed_command_is_shown_as_the_inner_one_with_its_sender():
    shown = described(Signed(Cancel("a"), "somebody"))

    assert shown == {
        "op": "cancel",
        "task_id": "a",
        "namespace": "default",
        "force": False,
        "by": "somebody",
    }


def test_a_plan_is_shown_with_the_names_that_it_was_released_with():
    (plan,) = described(PlanSchedules((Plan("default", "s", 1, 2, (3, 4), False),)))["plans"]

    assert (plan["name"], plan["moments"]) == ("s", [3, 4])


def test_commands_for_the_archive_are_shown_with_counts_instead_of_rows():
    removed = ((("default", "t", "completed", False), None, ((0, "a"), (1, "b"))),)
    removal = RemoveArchived((BlockChange(1, 2, removed),), None)

    assert described(removal) == {"blocks": 1, "removed": 2, "why": "retention"}
    assert described(ActOnFound("o", 0, None, (("a", 1),))) == {"operation_id": "o", "found": 1}
    assert described(WithRows(Cancel("a"), ())) == described(Cancel("a")) | {
        "op": "cancel",
        "archived_rows": 0,
    }


def test_a_rebuilt_page_is_shown_without_its_postings():
    shown = described(RebuildPage(1, 2, 3, 4, 5, 6, b"secret"))

    assert list(shown) == ["page", "first_block", "last_block"]
