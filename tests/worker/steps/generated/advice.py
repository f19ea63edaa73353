"""A clerk, who mends a billing run: first with any repair, then with those that Quorate prints.

Until the first resume, some functions raise after their effect. The bank answers a key that it has
declined with the same error. Customers cancel, and backups are restored. The clerk asks the bank
only where a warning or the manual says so. The bank forgets the key of a charge whose result the
clerk has given. Customers move, and queries change their order. The real commands run in threads
of this process.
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
from quorate.cli.commands import dead_letters, resume, task_actions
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
_WHIMS = ("id", "id", "filter", "forward", "delete", "back up", "restore", "result", "past")
_CHARGES = ("do", "child", "addressed", "listed", "payout")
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
        self._backup = None  # How many calls had been made, what else had happened, its parts.
        self._forgotten = 0  # The bank has forgotten the declines among this many calls.
        self._patience_seconds = None
        self.address = "the first address"
        self.reversed = set()  # The loops whose queries have changed their order.
        self._rejected = set()  # The tasks whose rejection the clerk is looking at.
        self._forced = set()  # The loops whose mix-up the clerk has tried to accept.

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
                self._change_world()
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
        calls = (each for each in self.ledger.calls[since:] if each.has_effect)
        refunds = [each for each in calls if each.work.undoes not in (None, billing.NOTHING)]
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
        elif whim == "delete" and some != self.task_id and self._may_run_again(some):
            await self._type(f"delete {some}")
            self._signals.clear()
        elif whim in ("result", "past"):
            await self._settle_unasked(whim, some)
        elif whim == "back up":
            await self._keep_backup()
        elif whim == "restore":
            await self._restore()

    def _may_run_again(self, task_id):
        given = (
            each.run.task_id for each in self.ledger.calls if each.key in self.ledger.forgotten
        )
        has_given = any(task_id in lineage(self.ledger, each) for each in given)
        return not (has_given or self._has_refunded(task_id))

    async def _settle_unasked(self, whim, task_id):
        """Here the clerk overlooks completed refunds, for which Quorate must refuse.

        Returns whether it has typed a resume that goes past flags.
        """
        steps = await self._client.steps(task_id)
        failed = [each["name"] for each in steps if each["status"] == "failed"]
        flags = [e["name"] for e in steps if e["name"].startswith("flag") and e["result"]]
        if whim == "result":
            await self._give_results(task_id, minds_refunds=False)
        elif failed and flags:
            start = self._dice.choice(["", f"--from {failed[0]}"])
            await self._obey(f"resume {task_id} {start} --past {' --past '.join(flags)}")
        return bool(whim == "past" and failed and flags)

    def _change_world(self):
        if self._dice.random() < 0.3:
            self.address += ", and another one"
        if self._dice.random() < 0.3:
            labels = (each.work.label for each in self.ledger.calls)
            self.reversed ^= {label.split()[0] for label in labels if label.startswith("listed")}

    async def _keep_backup(self):
        known = self._is_cancelled, len(self.ledger.forgotten)
        self._backup = len(self.ledger.calls), known, await self._back_up()

    async def _restore(self):
        """As the manual says, first look up whether it was undone, cancelled or settled since."""
        if self._backup is None:
            await self._keep_backup()
        calls, known, parts = self._backup
        is_outdated = known != (self._is_cancelled, len(self.ledger.forgotten))
        if is_outdated or self._has_refunded(self.task_id, calls):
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
        """Take the next advice if an earlier error comes back, and otherwise begin again."""
        endings = self.ledger.endings
        for _ in range(ROUNDS_MAX):
            if status != "failed":
                break
            self._change_world()
            some = self._dice.choice(list(self._uncompleted()))
            if self._dice.random() < 0.5 and await self._give_results(some):
                status = await self._await_end(self._patience_seconds)
                continue
            if self._dice.random() < 0.3 and await self._settle_unasked("past", some):
                status = await self._await_end(self._patience_seconds)
                continue
            async with aclosing(self._advice()) as commands:
                async for command in commands:
                    await self._obey(command)
                    status = await self._await_end(self._patience_seconds)
                    if status != "failed" or endings[-1].error not in [
                        e.error for e in endings[:-1]
                    ]:
                        break
        return await self._finish_children() if status == "cancelled" else status

    async def _finish_children(self):
        """A workflow that had reacted to a child's failure ends, although that owes a refund."""
        for task_id, status in reversed(self._uncompleted().items()):
            if status == "failed":
                await self._type(f"resume {task_id}")
                await self._await_end(self._patience_seconds)
        return self.ledger.endings[-1].status

    async def _give_results(self, task_id, *, minds_refunds=True):
        """Give the failed charges their results, if the bank has them. Returns whether it has."""
        booked = {e.work.label: e.key for e in self.ledger.calls if e.has_effect}
        customers = billing.books(self.ledger)[0] if minds_refunds else booked
        keys = {}
        for step in await self._client.steps(task_id):
            label = re.search(r"<(.*?)>", step["error"] or "")
            is_charge = not step.get("compensates") and step["name"].startswith(_CHARGES)
            if label and is_charge and label[1] in customers:
                keys[step["name"]] = booked[label[1]]
        if not keys:
            return False
        options = " ".join(f"--result {shlex.quote(name)} '\"given\"'" for name in keys)
        calls, said = len(self.ledger.calls), await self._obey(f"resume {task_id} {options}")
        goes_forward = minds_refunds and "go forward too" in said
        for advised in (await self._justified(said))[:1] if goes_forward else ():
            said = await self._obey(f"{advised.partition(' --result')[0]} {options}")
        if has_given := "get their results" in said and "(not_retryable)" not in said:
            self.ledger.forgotten |= dict.fromkeys(keys.values(), calls)
            self._counts["clerk: results that were taken"] += len(keys)
        return has_given

    def on_mix_up(self, lease_token, error):
        if "--accept" not in error and "order has changed" not in error:
            super().on_mix_up(lease_token, error)
            return
        self.ledger.lines.append(f"worker: refuses {lease_token}: {error}")
        task_id = next(each.task_id for each in self.ledger.runs if each.number == lease_token)
        if task_id not in self._rejected:
            self._rejected.add(task_id)
            self._start(self._mend_inputs(task_id, error))

    async def _mend_inputs(self, task_id, error):
        """Accept a new address. Mend a query, but first try to accept a mix-up that is proved."""
        loop = re.search(r"step '(listed\d+)#|--accept '(listed\d+)#", error)
        loop = loop and (loop[1] or loop[2])
        if loop and (loop in self._forced or "order has changed" not in error):
            self.reversed ^= {loop}
        else:
            self._forced.add(loop)
            advised = re.search(r"`quorate resume ID (--accept .*?)`", error)
            options = f"--accept {loop}#1 --accept {loop}#2" if loop else advised[1]
            self._counts["clerk: tries to accept a mix-up" if loop else "clerk: --accept"] += 1
            while "is processing" in await self._type(f"resume {task_id} {options}"):
                pass
        self._rejected.remove(task_id)

    async def _relent(self):
        """The customer wants the work after all. Return whether the advice for that was taken."""
        cancelled_after, self.ledger.cancelled_after = self.ledger.cancelled_after, None
        for command in (await self._justified(await self._type(f"resume {self.task_id}")))[:1]:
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
        for command in (await self._justified(said))[:1]:
            yield command
        for command in await self._commands_for_rows():
            yield command
        for command in await self._justified(self.ledger.endings[-1].error):
            yield command
        yield f"resume {self.task_id}"
        for task_id in self._uncompleted():
            for command in await self._justified(await self._type(f"resume {task_id} --dry-run")):
                if "--alone" not in command:
                    yield command
        for task_id in failed:
            if options := await self._results_of_children(task_id):
                yield f"resume {task_id} {options}"
        # The guide's paragraph on a provider that has stored the error.
        for task_id in reversed(failed):
            if step := await self._declined_last_step(task_id):
                yield f"resume {task_id} --from {step} --new-keys"
        if self._is_cancelled and await self._has_only_failed_flags():
            yield f"cancel {self.task_id} --force"
        self._counts["clerk: asks the bank to forget its declines"] += 1
        self._forgotten = len(self.ledger.calls)
        yield f"resume {self.task_id}"

    async def _results_of_children(self, task_id):
        """The preview warns of each child that has completed alone."""
        preview = await self._type(f"resume {task_id} --dry-run")
        if not (names := re.findall(r"completed +stay +([^/\s]+)$", preview, re.MULTILINE)):
            return ""
        flags = [e["name"] for e in await self._client.steps(task_id) if e["result"]]
        flags = [name for name in flags if name.startswith("flag")]
        return " ".join([*(f"--result {e} null" for e in names), *(f"--past {e}" for e in flags)])

    async def _has_only_failed_flags(self):
        """A refund has followed such a flag, so no resume sends it again. Nothing else is owed."""
        steps = [each for each in await self._handle.steps() if each.get("compensates")]
        failed = [each["name"] for each in steps if each["status"] != "completed"]
        is_over = "run again" not in await self._type(f"resume {self.task_id} --dry-run")
        return failed and is_over and all(name.startswith("flag") for name in failed)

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
        """A later step, saved or not, would get a new key too, so there must be only flags."""
        calls = [each for each in self.ledger.calls if each.run.task_id == task_id]
        calls = [each for each in calls if each.work.undoes != billing.NOTHING]
        with suppress(TaskUnknown):
            steps = [e for e in await self._client.steps(task_id) if "#" in e["name"]]
            steps = [each for each in steps if "flag" not in each["name"]]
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

    async def _justified(self, text):
        """The commands that *text* advises. The clerk knows that only flags undo nothing."""
        commands = []
        for command in _ADVICE.findall(text):
            names = await self._to_pass(command) if "COMPENSATION" in command else []
            if all(name.startswith("flag") for name in names):
                commands.append(command.replace("COMPENSATION", " --past ".join(names)))
        return commands

    async def _to_pass(self, command):
        """The completed compensations. Without `--from`, only those after the last failed one."""
        names = []
        for step in await self._client.steps(re.search(r"[-\w]{36}", command)[0]):
            if step.get("compensates") in (None, "cleanup") or step["kind"] == "sleep":
                continue
            if step["status"] != "completed" and " --from " not in command:
                names = []
            elif step["status"] == "completed" and not step["name"].startswith("begun:"):
                names.append(step["name"])
        return names

    async def _obey(self, command):
        """Type *command*, unless its preview warns of harm. If it is refused, take that advice."""
        task_id = re.search(r"[-\w]{36}", command)[0]
        if "--from STEP" in command and (step := await self._first_undone(task_id)):
            command = command.replace("STEP", step)
        if " --from " in command:
            said = await self._type(f"{command} --dry-run")
            is_undone = "MAY HAVE HAD ITS EFFECT" in said and self._has_refunded(task_id)
            if is_undone or ("WAS CANCELLED" in said and self._is_cancelled):
                return ""
            # Nobody sends a signal twice, so the signals still hold.
            command += " --signals keep" * ("--signals keep" in said)
        for option in re.findall(r"--(?:new-keys|from|alone|signals|past|result)", command):
            self._counts[f"clerk: {option}"] += 1
        said = await self._type(command)
        if "(not_retryable)" in said and not re.search("--from|--result|--past", command):
            for further in (await self._justified(said))[:1]:
                await self._obey(further)
        return said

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
