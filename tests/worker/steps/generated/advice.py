"""A clerk, who mends a billing run: first with any repair, then with those that Quorate prints.

Until the first resume, some functions raise after their effect. The bank answers a key that it has
declined with the same error. Customers cancel, and backups are restored. The clerk asks the bank
only where a warning or the manual says so. The real commands run in threads of this process.
"""

from __future__ import annotations

import asyncio
import io
import random
import re
import shlex
import sys
from contextlib import aclosing, redirect_stderr, redirect_stdout, suppress
from contextvars import ContextVar
from functools import partial

from quorate import TaskUnknown
from quorate.node.commands import dead_letters, resume, task_actions
from tests.worker.steps.generated import billing
from tests.worker.steps.generated.mending import Operator
from tests.worker.steps.generated.mending_rules import lineage
from tests.worker.steps.generated.trials import Trials
from tests.worker.steps.generated.user import Plan

ROUNDS_MAX = 25
_COMMANDS = {
    "resume": resume.resume,
    "retry": resume.retry,
    "dlq": dead_letters.dlq,
    "cancel": task_actions.cancel,
    "delete": task_actions.delete,
}
_ADVICE = re.compile(
    r"quorate (resume (?!ID|CHILD)(?:[-\w #:']|\.\w)+?)(?= \(|`|\. |$)", re.MULTILINE
)
_WHIMS = ("id", "id", "filter", "forward", "delete", "back up", "restore")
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
        cuts = (dice.randrange(12),) * (dice.random() < 0.3)
        cuts += (dice.randrange(30),) * (dice.random() < 0.3)
        whims = dice.choices(_WHIMS, k=dice.randrange(4))
        if dice.random() < 0.2:
            whims.insert(dice.randint(0, len(whims)), "cancel")
        cancel = dice.randrange(12) if dice.random() < 0.25 else None
        plan = Plan(cuts=cuts, cancel=cancel, mends=tuple(whims), follows_advice=True)
        await self._try(program, {"patched": self._compiled(program, "patched")}, 0, plan)

    def _user(self, task_id, plan):
        return Clerk(self._client, task_id, plan, self._cluster, self.report.counts)


class Clerk(Operator):
    def __init__(self, *given):
        super().__init__(*given)
        self._backup = None  # How many calls had been made, whether it was cancelled, its parts.
        self._forgotten = 0  # The bank has forgotten the declines among this many calls.
        self._patience_seconds = None

    def child_handler(self, handler, _label):
        return handler

    def misreads(self, call):
        has_bug = random.Random(f"{self.task_id} {call.work.label}").random() < 0.4
        return has_bug and not call.run.retries

    def is_declined(self, call):
        earlier = (e.ending for e in self.ledger.calls[self._forgotten :] if e.key == call.key)
        # A child without steps has only its id as a key, which no retry changes.
        return super().is_declined(call) or (not call.run.is_child and "refusal" in earlier)

    async def follow(self, patience_seconds):
        self._patience_seconds = patience_seconds
        status = await self._await_end(patience_seconds)
        for whim in self.plan.mends:
            if status in ("failed", "cancelled"):
                await self._indulge(whim)
                status = await self._await_end(patience_seconds)
        status = await self._mend(status)
        self.ledger.verdicts += billing.violations(self.ledger)
        if status == "cancelled" and self._dice.random() < 0.5 and await self._relent():
            await self._mend(await self._await_end(patience_seconds))
            self.ledger.verdicts += billing.violations(self.ledger)

    @property
    def _is_cancelled(self):
        return self.ledger.cancelled_after is not None

    def _has_refunded(self, task_id, since=0):
        """Whether the bank has booked a refund of this task or a descendant."""
        refunds = [e for e in self.ledger.calls[since:] if e.has_effect and e.work.undoes]
        return any(task_id in lineage(self.ledger, each.run.task_id) for each in refunds)

    def _uncompleted(self):
        """The status of each such task, ancestors first."""
        last = self.ledger.endings[-1]
        endings = {self.task_id: last, **last.descendants}
        return {id_: e.status for id_, e in endings.items() if e and e.status != "completed"}

    # What nobody has advised.

    async def _indulge(self, whim):
        some = self._dice.choice(list(self._uncompleted()))
        verb, tenant = (
            self._dice.choice(["resume", "retry", "dlq retry"]),
            f"--tenant {self.task_id}",
        )
        self._counts[f"clerk: {whim}"] += 1
        if whim == "id":
            await self._type(f"{verb} {some}")
        elif whim == "filter":
            option = self._dice.choice(["", "--children", "--status cancelled"])
            await self._type(f"{verb} {tenant} {option}")
        elif whim == "forward" and (steps := await self._client.steps(some)):
            await self._obey(f"{verb} {some} --from {self._dice.choice(steps)['name']}")
        elif whim == "cancel" and self.ledger.endings[-1].status == "failed":
            by_filter = f"{tenant} --status failed --yes"
            await self._type(f"cancel {self._dice.choice([self.task_id, by_filter])}")
            self.ledger.is_cancelled, self.ledger.cancelled_after = True, len(self.ledger.endings)
        # A child that runs from its start has its first keys, which a refund has used up.
        elif whim == "delete" and some != self.task_id and not self._has_refunded(some):
            await self._type(f"delete {some}")
            self._signals.clear()
        elif whim == "back up":
            await self._keep_backup()
        elif whim == "restore":
            await self._restore()

    async def _keep_backup(self):
        self._backup = len(self.ledger.calls), self._is_cancelled, await self._back_up()

    async def _restore(self):
        """As the manual says, first look up whether it was undone or cancelled since the backup."""
        if self._backup is None:
            await self._keep_backup()
        calls, was_cancelled, parts = self._backup
        if self._has_refunded(self.task_id, calls) or was_cancelled != self._is_cancelled:
            return
        await self._delete_and_resubmit(parts, self._patience_seconds)
        self._signals.clear()
        self._counts["clerk: restores that lose calls"] += calls < len(self.ledger.calls)
        await self._type(f"resume {self.task_id}")

    def at_point(self, run, context):
        """Some backups are taken while the workflow runs."""
        point = random.Random(f"{self.task_id} backup").randrange(20)
        is_due = "restore" in self.plan.mends and self.points == point
        requests = super().at_point(run, context)
        return [*requests, self._start(self._keep_backup())] if is_due else requests

    # What Quorate advises.

    async def _mend(self, status):
        """Take the next advice if the same error comes back, and otherwise begin again."""
        endings = self.ledger.endings
        for _ in range(ROUNDS_MAX):
            if status != "failed":
                break
            async with aclosing(self._advice()) as commands:
                async for command in commands:
                    await self._obey(command)
                    status = await self._await_end(self._patience_seconds)
                    if status != "failed" or endings[-1].error != endings[-2].error:
                        break
        return status

    async def _relent(self):
        """The customer wants the work after all. Return whether the advice for that was taken."""
        cancelled_after, self.ledger.cancelled_after = self.ledger.cancelled_after, None
        for command in _ADVICE.findall(await self._type(f"resume {self.task_id}"))[:1]:
            await self._obey(command)
        if await self._handle.status() == "cancelled":
            self.ledger.cancelled_after = cancelled_after
        self._counts["clerk: overrides a cancel"] += not self._is_cancelled
        return not self._is_cancelled

    async def _advice(self):
        failed = [each for each, status in self._uncompleted().items() if status == "failed"]
        some = self._dice.choice(failed)
        source = self._dice.choice([None, f"retry {some} --dry-run"])
        said = await self._type(source) if source else self.ledger.endings[-1].error
        for command in _ADVICE.findall(said)[:1]:
            yield command
        for command in await self._commands_for_rows():
            yield command
        for command in _ADVICE.findall(self.ledger.endings[-1].error):
            yield command
        yield f"resume {self.task_id}"
        for task_id in self._uncompleted():
            for command in _ADVICE.findall(await self._type(f"resume {task_id} --dry-run")):
                if "--alone" not in command:
                    yield command
        # The guide's paragraph on a provider that has stored the error.
        for task_id in reversed(failed):
            if step := await self._declined_last_step(task_id):
                yield f"resume {task_id} --from {step} --new-keys"
        self._counts["clerk: asks the bank to forget its declines"] += 1
        self._forgotten = len(self.ledger.calls)
        yield f"resume {self.task_id}"

    async def _commands_for_rows(self):
        """What `quorate errors` advises for each row of its two tables."""
        read = partial(self._client.error_groups, tenant=self.task_id)
        groups = [*(await read())["groups"], *(await read(children=True))["groups"]]
        return [
            f"resume --tenant {self.task_id} --error-group {shlex.quote(group['error_group'])}"
            f" --error-variant {shlex.quote(variant['error_variant'])}"
            for group in groups
            for variant in group["variants"]
        ]

    async def _declined_last_step(self, task_id):
        """A later step, saved or not, would get a new key too, so there must be none."""
        calls = [each for each in self.ledger.calls if each.run.task_id == task_id]
        with suppress(TaskUnknown):
            steps = [e for e in await self._client.steps(task_id) if "#" in e["name"]]
            last = max(steps, key=lambda each: each["added"], default={})
            is_declined = calls and calls[-1].ending == "refusal" and not calls[-1].run.is_child
            if is_declined and f"<{calls[-1].work.label}>" in (last.get("error") or ""):
                return last["name"]
        return None

    async def _first_undone(self, task_id):
        """The step with which the outermost saga of the compensations begins."""
        steps = sorted(await self._client.steps(task_id), key=lambda each: each["added"])
        names = [each["name"] for each in steps if each["kind"] != "signal"]
        if "refund#1" in names:
            return names[0]
        sagas = [found[1] for name in names if (found := re.search(r"undo_(saga\d+_)", name))]
        return next((name for name in names if any(f"do_{e}" in name for e in sagas)), None)

    async def _obey(self, command):
        """Type *command*, unless its preview warns of harm. If it is refused, take that advice."""
        task_id = re.search(r"[-\w]{36}", command)[0]
        if "--from STEP" in command and (step := await self._first_undone(task_id)):
            command = command.replace("STEP", step)
        if " --from " in command:
            said = await self._type(f"{command} --dry-run")
            is_undone = "MAY HAVE HAD ITS EFFECT" in said and self._has_refunded(task_id)
            if is_undone or ("WAS CANCELLED" in said and self._is_cancelled):
                return
            # Nobody sends a signal twice, so the signals still hold.
            command += " --signals keep" * ("--signals keep" in said)
        for option in re.findall(r"--(?:new-keys|from|alone|signals)", command):
            self._counts[f"clerk: {option}"] += 1
        said = await self._type(command)
        if "(not_retryable)" in said and "--from" not in command:
            for further in _ADVICE.findall(said)[:1]:
                await self._obey(further)

    async def _type(self, command):
        name, *arguments = [*shlex.split(command), "--url", self._cluster.url]

        def run():
            _printed.set(printed := io.StringIO())
            _COMMANDS[name].main(arguments, name, standalone_mode=False)
            return printed.getvalue()

        self.ledger.lines.append(f"clerk: types quorate {command}")
        said = await asyncio.to_thread(run)
        self.ledger.lines.append(f"clerk: reads {said!r}")
        return said
