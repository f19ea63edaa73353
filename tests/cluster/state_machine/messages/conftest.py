"""A driver for messages. All of them are for one unique task, unless a test says otherwise."""

import pytest

from quorate.base.values.new_task import Idempotency, Unique, UniqueAmong
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.messages.sending import Send
from quorate.cluster.state_machine.tasks.commands import Complete
from tests.cluster.state_machine.workflows.conftest import JSON, Leader, new

CHAT = Unique(b"chat", UniqueAmong.UNFINISHED, in_queue=False)


class Messenger(Leader):
    def __init__(self, version=NEWEST_VERSION):
        super().__init__(version)
        self.replay = 3

    def send(self, text, name="m", key=None, visible=None, **options):
        """If the message starts a task, that has *text* as its id."""
        idempotency = key and Idempotency(key, b"")
        options = {"type": "chat", "unique": CHAT, "idempotency": idempotency} | options
        task = new(text[:20], **options)
        return self.do(Send((task,), name, text.encode(), JSON, visible))

    def end(self, task_id, **read):
        """Complete a task that has read so many signals. Return its next task."""
        if self.status(task_id) != "processing":
            self.start(task_id)
        self.do(Complete(task_id, self.token(task_id), b"1", JSON, read=tuple(read.items())))
        return self.task(task_id).next_task

    def inbox(self, task_id):
        steps = self.steps(task_id).values()
        return [step.result.decode() for step in steps if step.kind == "signal"]


@pytest.fixture
def driver():
    driver = Messenger()
    yield driver
    driver.reload()  # Whatever state a test has reached, a snapshot keeps it.
