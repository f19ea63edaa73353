"""Only an administrator of all queues may send a workflow, and only what a backup can have."""

from dataclasses import replace

import msgspec
import pytest

from quorate import Client
from quorate.base.values.new_task import Extras, NewTask, TaskSpec
from quorate.client.errors import Forbidden, RequestRefused
from quorate.cluster import codec
from quorate.cluster.state_machine.commands import Tick
from quorate.cluster.state_machine.resubmitting.commands import Resubmit, SavedRun, SavedStep
from quorate.cluster.state_machine.resubmitting.keys import SavedKey
from quorate.protocol.wire.ids import new_id

pytestmark = pytest.mark.asyncio(loop_scope="module")

ID, JSON = new_id(), "application/json"
TASK = NewTask(ID, b"1", TaskSpec("t", JSON, has_steps=True), extras=Extras(key="k"))
STEP = SavedStep(ID, "charge#1", "function", "completed", 0, 0, b"1", JSON, position=1)
PART = Resubmit(ID, 1, (TASK,), (SavedRun("failed", ended=1),), (STEP,), whole=(ID,))
STEPS = (
    {"status": "open"}, {"kind": "sleep"}, {"kind": "signal"}, {"name": "cancel"}, {"name": 1},
    {"result": b"{"}, {"exception": b"\x01"}, {"position": 1 << 63}, {"is_message": True},
    {"created_ms": 1 << 52},
)  # fmt: skip
SPECS = ({"priority": 10}, {"queue": ""}, {"is_child": True}, {"submitted": (1,)}, {"replay": 9})
INVALID = (
    Tick(),
    replace(PART, runs=()),
    replace(PART, runs=(SavedRun("pending"),)),
    Resubmit(new_id(), 1),
    *(replace(PART, steps=(STEP._replace(**each),)) for each in STEPS),
    *(replace(PART, tasks=(TASK._replace(spec=TASK.spec._replace(**each)),)) for each in SPECS),
)


async def send(url, token, part=PART):
    async with Client(url, token=token) as client:
        await client.call("resubmit", {"id": ID, "part": codec.pack_command(part)})
        return await client.steps(ID)


async def test_only_an_administrator_may_send_a_part(guarded):
    with pytest.raises(Forbidden):
        await send(guarded.url, guarded.issue("operator", ["operate", "submit", "work"]))

    (step,) = await send(guarded.url, guarded.issue("restorer", ["admin"]))

    assert step["result"] == 1


@pytest.mark.parametrize("part", INVALID)
async def test_an_invalid_part_is_refused(guarded, part):
    with pytest.raises(RequestRefused, match="part") as refused:
        await send(guarded.url, guarded.issue(new_id(), ["admin"]), part)

    assert refused.value.status == 422


@pytest.mark.parametrize(
    ("fields", "status"),
    [
        ({"queue": "hidden"}, 403), ({"queue": ""}, 422), ({"slot": "x"}, 422),
        ({"among": "all"}, 422), ({"left_ms": 1}, 422), ({"task_id": "x"}, 422),
        ({"digest": 1}, 422), ({"among": "recent", "period_ms": 1 << 62}, 422),
    ],
)  # fmt: skip
async def test_only_valid_keys_of_own_queues_are_copied(guarded, fields, status):
    key, token = SavedKey(new_id(), "own", bytes(16)), guarded.issue(new_id(), ["submit"], ["own"])

    async def copy(key):
        async with Client(guarded.url, token=token) as client:
            body = {"keys": msgspec.msgpack.encode([key]), "dry_run": False}
            return (await client.call("copy_keys", body))["task_ids"]

    with pytest.raises(RequestRefused) as refused:
        await copy(key._replace(**fields))

    assert (refused.value.status, await copy(key)) == (status, [""])
