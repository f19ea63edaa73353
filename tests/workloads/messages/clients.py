"""Simulated senders of messages, and workers that read only some of them."""

from __future__ import annotations

from dataclasses import replace
from itertools import count
from typing import Any

from quorate.base.values.new_task import Idempotency, NewTask, Unique, UniqueAmong
from quorate.base.values.step_values import SECOND_REPLAY, THIRD_REPLAY
from quorate.chaos.simulation.clients.clients import Client
from quorate.chaos.simulation.clients.worker import Worker
from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.cluster.state_machine.messages.sending import Send, Sent
from quorate.cluster.state_machine.model import Lease
from quorate.cluster.state_machine.scheduling.commands import Register
from quorate.cluster.state_machine.tasks.commands import Cancel, Complete, Fail, Retry
from tests.workloads.messages.invariants import NAMES, QUEUE

CHATS = (b"first", b"second")
RECENT = 8  # How many of its last messages and tasks a sender comes back to.


class Sender(Client):
    """Sends to two chats. It repeats earlier messages, and cancels and retries their tasks."""

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self._ids: dict[int, str] = {}  # By the number of the message.

    async def run(self) -> None:
        tasks: list[str] = []
        for number in count(1):
            await self.rest(0.08)
            is_repeated = self.rng.random() < 0.2
            message = max(1, number - self.rng.randrange(RECENT)) if is_repeated else number
            if isinstance(sent := await self._send(message), Sent):
                tasks.append(sent.task_id)
            if tasks and self.rng.random() < 0.3:
                await self._cancel_or_retry(tasks)

    async def _send(self, number: int) -> object:
        text = f"{self.name}-{number}"
        # Each chat has its own name of messages, and both use the same ids.
        shared_id = f"{self.name}#{number // 2}"
        id_ = self._ids.setdefault(number, shared_id)
        unique = Unique(CHATS[number % 2], UniqueAmong.UNFINISHED, in_queue=False)
        # Now and then another tenant uses the same chat. Its message must not reach the task.
        tenant = "stranger" if number % 17 == 0 else None

        def command(tag: str) -> Send:
            new = NewTask.of(
                tag.replace("/", "-"),
                "chat",
                b"",
                "text/plain",
                queue=QUEUE,
                unique=unique,
                tenant=tenant,
                idempotency=Idempotency(id_, b""),
            )
            return Send((new,), NAMES[number % 2], text.encode())

        return (await self.write_until_known(command)).value

    async def _cancel_or_retry(self, tasks: list[str]) -> None:
        is_cancel = self.rng.random() < 0.3
        command = (
            Cancel(tasks[-1]) if is_cancel else Retry.resuming(self.rng.choice(tasks[-RECENT:]))
        )
        await self.write(lambda _tag: command)


class ChatWorker(Worker):
    """Reads the first few messages of a task, or none. Every third has older replays."""

    runs_steps = True

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.replay = SECOND_REPLAY if self.name.endswith(("3", "6")) else THIRD_REPLAY

    async def _register(self, command: Register, home: SimulatedNode) -> bool:
        return await super()._register(replace(command, queues=(QUEUE,)), home)

    async def _finish(self, lease: Lease) -> None:
        await self.rest(0.1)
        run = lease.task_id, lease.token
        read = tuple(dict.fromkeys(NAMES, self.rng.choice((0, 0, 1, 1, 3))).items())
        if self.rng.random() < 0.2:
            await self.write_until_known(lambda tag: Fail(*run, tag, retry=False))
        else:
            await self.write_until_known(lambda tag: Complete(*run, self.body(tag), read=read))
