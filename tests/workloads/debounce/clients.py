"""A simulated editor, whose debounced submissions arrive late, twice and out of order."""

from __future__ import annotations

from itertools import count

from quorate.base.values.new_task import Debounce, Extras, NewTask, Policy
from quorate.chaos.simulation.clients.clients import Client
from quorate.cluster.state_machine.tasks.commands import Cancel, Retry, Submit, Submitted
from tests.workloads.debounce.invariants import FAR_FUTURE_US

WAIT_MS, WAIT_MS_MAX = 150, 400
RECENT = 6  # How many of its last edits and tasks it comes back to.


class Editor(Client):
    """Edits two pages. Timestamps order the edits of one page, and versions those of the other.

    The timestamps of the versioned page run backwards, so that only its versions give the order.
    """

    async def run(self) -> None:
        tasks: list[str] = []
        for number in count(1):
            await self.rest(0.05)
            is_late = self.rng.random() < 0.3
            edit = max(1, number - self.rng.randrange(RECENT)) if is_late else number
            task_id = await self._submit(edit)
            if task_id is not None and task_id not in tasks:
                tasks.append(task_id)
            if tasks and self.rng.random() < 0.3:
                await self._cancel_or_retry(tasks)

    async def _submit(self, edit: int) -> str | None:
        """Submit an edit, and return the id of its task, or None if it was not accepted.

        Odd edits are of the versioned page. Every twentieth edit is dated far in the future.
        """
        page, version = "timed", None
        made_us = FAR_FUTURE_US if edit % 20 == 0 else edit
        if edit % 2:
            page, version, made_us = "versioned", edit, -edit
        key = f"{self.name}-{page}"
        debounce = Debounce(WAIT_MS, WAIT_MS_MAX, version, made_us)
        name = f"{key}-{edit}"
        new = NewTask.of(
            name,
            "echo",
            self.body(name),
            "text/plain",
            delay_ms=WAIT_MS,
            policy=Policy(max_attempts=1),
        )
        attempt = await self.write_until_known(
            lambda tag: Submit(
                (new._replace(extras=Extras(submitted_by=tag, key=key, debounce=debounce)),)
            )
        )
        return attempt.value.tasks[0].task_id if isinstance(attempt.value, Submitted) else None

    async def _cancel_or_retry(self, tasks: list[str]) -> None:
        is_cancel = self.rng.random() < 0.3
        command = (
            Cancel(tasks[-1]) if is_cancel else Retry.resuming(self.rng.choice(tasks[-RECENT:]))
        )
        await self.write(lambda _tag: command)
