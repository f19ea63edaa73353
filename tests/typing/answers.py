"""Uses of the client's answers, for mypy and pyright. Both must reject just the marked lines."""

from typing import Any, assert_type

from quorate import BlockingClient, Client, Submission, TaskFailed, types
from quorate.types import Task


async def right(client: Client, blocking: BlockingClient, failure: TaskFailed) -> None:
    task = await client.task("id")
    assert_type(task, Task)
    assert_type(task["status"], types.TaskStatus)
    assert_type(task["error"], str | None)
    assert_type(task["result"], Any)
    assert_type(task.get("result_bytes"), int | None)
    assert_type([each["id"] async for each in client.tasks(status="failed")], list[str])
    assert_type((await client.cancel("id"))["status"], types.TaskStatus)
    assert_type((await client.set_schedule("s", Submission("t"), every=1))["next"], list[str])
    assert_type(await client.handle("id").ended(), Task)
    assert_type(blocking.queue("q")["depth"]["pending"], int)
    assert_type(blocking.put_schedule("s", Submission("t"), every=1)["paused"], bool)
    assert_type(next(blocking.events())["task_id"], str | None)
    assert_type(blocking.handle("id").steps(), list[types.Step])
    assert_type(failure.task["attempts"], int)


def use(_value: object) -> None: ...


async def wrong(client: Client, blocking: BlockingClient) -> None:
    task = await client.task("id")
    use(task["stauts"])  # E: typeddict-item
    use(task["attempts"] + "1")  # E: operator
    use(task["error"].upper())  # E: union-attr
    use((await client.handle("id").task())["stauts"])  # E: typeddict-item
    use(blocking.task("id")["stauts"])  # E: misc
    use(blocking.handle("id").ended()["stauts"])  # E: misc
    use(blocking.queue("q")["depth"]["waiting"])  # E: misc
    use(blocking.put_schedule("s", Submission("t"), dry_run=True)["next"])  # E: typeddict-item
