"""A clerk, who mends a billing run by typing the commands that Quorate prints.

Until the first retry, some functions raise after their effect. The bank answers a key that it has
declined with the same error for ever. The real commands run in threads of this process.
"""

from __future__ import annotations

import asyncio
import io
import random
import re
import sys
from contextlib import aclosing, redirect_stderr, redirect_stdout
from contextvars import ContextVar

from quorate.node.commands import dead_letters, resume, task_actions, tasks
from tests.worker.steps.generated import billing
from tests.worker.steps.generated.trials import Trials
from tests.worker.steps.generated.user import Plan, User

ROUNDS_MAX = 12
_COMMANDS = {
    "resume": resume.resume,
    "retry": task_actions.retry,
    "dlq": dead_letters.dlq,
    "failures": tasks.list_failures,
}
_ADVICE = re.compile(
    r"quorate ((?:resume|retry) (?!ID|CHILD|.* STEP$)(?:[-\w ]|\.\w)+?)(?= \(|`|\. |$)",
    re.MULTILINE,
)
_printed = ContextVar("printed")


class _Screen(io.TextIOBase):
    """Gives each clerk the output of its own command."""

    def __init__(self, stream):
        self._stream = stream

    def write(self, text):
        return _printed.get(self._stream).write(text)

    def flush(self):
        self._stream.flush()


class BillingTrials(Trials):
    generate = staticmethod(billing.generate)

    async def run(self, url):
        with redirect_stdout(_Screen(sys.stdout)), redirect_stderr(_Screen(sys.stderr)):
            await super().run(url)

    async def _try_program(self, program):
        dice = random.Random(program.seed)
        plan = Plan(cuts=(dice.randrange(12),) * (dice.random() < 0.3), follows_advice=True)
        await self._try(program, {"patched": self._compiled(program, "patched")}, 0, plan)

    def _user(self, task_id, plan):
        return Clerk(self._client, task_id, plan, self._cluster.url, self.report.counts)


class Clerk(User):
    def __init__(self, client, task_id, plan, url, counts):
        super().__init__(client, task_id, plan)
        self._url, self._counts = url, counts

    def misreads(self, call):
        has_bug = random.Random(f"{self.task_id} {call.work.label}").random() < 0.4
        return has_bug and not call.run.retries

    def is_declined(self, call):
        earlier = (each.ending for each in self.ledger.calls if each.key == call.key)
        # A child without steps has only its id as a key, which no retry changes.
        return super().is_declined(call) or (not call.run.is_child and "refusal" in earlier)

    async def follow(self, patience_seconds):
        """Take the next advice if the same error comes back, and otherwise begin again."""
        status, endings = await self._await_end(patience_seconds), self.ledger.endings
        for _ in range(ROUNDS_MAX):
            if status != "failed":
                return
            async with aclosing(self._advice()) as commands:
                async for command in commands:
                    await self._obey(command)
                    status = await self._await_end(patience_seconds)
                    if endings[-1].error not in [each.error for each in endings[:-1]]:
                        break

    async def _advice(self):
        failed = [each for each, status in self._uncompleted().items() if status == "failed"]
        some = self._dice.choice(failed)
        source = self._dice.choice([None, f"retry {some} --dry-run", f"dlq retry {some}"])
        # For a dead letter, the last of these would be a retry that nobody has advised.
        is_harmless = source not in (None, f"dlq retry {self.task_id}")
        said = await self._type(source) if is_harmless else self.ledger.endings[-1].error
        for command in _ADVICE.findall(said)[:1]:
            yield command
        said = await self._type(f"failures --tenant {self.task_id}")
        types = dict.fromkeys(re.findall(r"(?m)^ *\d+ +(\S+)", said))
        listed = {e.replace("TYPE", type_): None for e in _ADVICE.findall(said) for type_ in types}
        for command in listed:
            yield command
        for task_id in self._uncompleted():
            if step := await self._first_undone(task_id):
                yield f"resume {task_id} --from {step}"
        # The guide's paragraph on a provider that has stored the error.
        for task_id in reversed(failed):
            yield f"retry {task_id} --new-keys"

    def _uncompleted(self):
        """The status of each such task, ancestors first."""
        last = self.ledger.endings[-1]
        endings = {self.task_id: last, **last.descendants}
        return {id_: e.status for id_, e in endings.items() if e and e.status != "completed"}

    async def _first_undone(self, task_id):
        """Where the saga begins, if the preview lists its compensations."""
        said = await self._type(f"resume {task_id} --dry-run")
        found = re.search(r"compensations: .*?(saga\d+_)", said)
        names = [each["name"] for each in await self._client.steps(task_id)] if found else []
        return next((each for each in names if found[1] in each), None)

    async def _obey(self, command):
        """Type *command*. If it only prints another command, type that."""
        # Nobody sends a signal twice, so the signals still hold if the preview asks about them.
        if " --from " in command and "--signals keep" in await self._type(f"{command} --dry-run"):
            command += " --signals keep"
        for option in re.findall(r"--(?:keep-keys|new-keys|from|alone|signals)", command):
            self._counts[f"clerk: {option}"] += 1
        for further in _ADVICE.findall(await self._type(command))[:1]:
            await self._obey(further)

    async def _type(self, command):
        name, *arguments = [*command.split(), "--url", self._url]

        def run():
            _printed.set(printed := io.StringIO())
            _COMMANDS[name].main(arguments, name, standalone_mode=False)
            return printed.getvalue()

        self.ledger.lines.append(f"clerk: types quorate {command}")
        said = await asyncio.to_thread(run)
        self.ledger.lines.append(f"clerk: reads {said!r}")
        return said
