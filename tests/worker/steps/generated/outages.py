"""Billing runs with default options, which meet bugs and outages, and a person who repairs them.

In each *round*, the cluster's clock skips through all retries. Then a fix may be deployed, and the
person resumes what has paused. Only one workflow runs at a time, because they share the clock.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import re
from dataclasses import replace

from tests.worker.steps.generated import billing
from tests.worker.steps.generated.ledger import Ending
from tests.worker.steps.generated.trials import Trials
from tests.worker.steps.generated.user import Plan, User

ROUNDS_MAX = 40
ENDED = ("completed", "failed", "cancelled")
# With their weights. An outage ends by itself, and the others last until a deployment.
FAULTS = {None: 24, "outage": 2, "typo": 2, "misreading": 3}
REPAIRS = {"id": 3, "ancestor": 3, "filter": 3, "result": 4, "cancel": 1}
_COMPENSATION = re.compile("(piece_)?undo|refund|flag")


class OutageTrials(Trials):
    generate = staticmethod(billing.generate)
    options = {}  # noqa: RUF012 - Nothing changes it.

    def __init__(self, settings, report):
        super().__init__(replace(settings, at_once=1), report)

    async def _try_program(self, program):
        dice = random.Random(program.seed)
        cuts = (dice.randrange(30),) * (dice.random() < 0.3)
        cancel = dice.randrange(40) if dice.random() < 0.15 else None
        plan = Plan(cuts=cuts, cancel=cancel, follows_advice=True)
        await self._try(program, {"patched": self._compiled(program, "patched")}, 0, plan)

    def _user(self, task_id, plan):
        return Responder(self._client, task_id, plan, self._cluster, self.report.counts)

    @contextlib.contextmanager
    def _running(self, context, items, place=None):
        if place and self._users[context.tenant].has_fault(place.label, "typo", "misreading"):
            raise AttributeError("a typo in the handler of a child")
        with super()._running(context, items, place) as enter:
            yield enter


class Responder(User):
    address, reversed = "the only address", frozenset()

    def __init__(self, client, task_id, plan, cluster, counts):
        super().__init__(client, task_id, plan)
        self._cluster, self._counts = cluster, counts
        self._declines = self._dice.random() < 0.3  # Whether the bank declines any charge.
        self._first_rounds = {}  # By label.

    # The faults.

    def has_fault(self, label, *kinds):
        """Some faults outlast the next deployment after the first call, and some come with it."""
        dice = random.Random(f"{self.task_id} {label}")
        weights = FAULTS | {None: 4} if _COMPENSATION.match(label) else FAULTS  # Few runs have one.
        (kind,) = dice.choices(list(weights), list(weights.values()))
        now = len(self.ledger.endings)
        rounds = dice.choice([{0}, {0}, {0, 1}, {1}])
        return kind in kinds and now - self._first_rounds.setdefault(label, now) in rounds

    def is_down(self, call):
        label = call.work.label
        is_early = sum(each.work.label == label for each in self.ledger.calls) <= 6
        return self.has_fault(label, "typo") or (is_early and self.has_fault(label, "outage"))

    def misreads(self, call):
        return self.has_fault(call.work.label, "misreading")

    def is_declined(self, call):
        return self._declines and call.work.refusals > 0

    # The repairs.

    async def follow(self, _patience_seconds):
        ledger = self.ledger
        for _ in range(ROUNDS_MAX):
            unfinished = await self._pass_round()
            ledger.verdicts += billing.violations_of_outages(ledger)
            paused = [each for each in unfinished if "paused" in each]
            if not paused:
                break
            await self._repair(self._dice.choice(paused))
        ledger.verdicts += [("waits unseen", f"{e['id']} is {e['status']}") for e in unfinished]
        ledger.verdicts += billing.unfinished_refunds(ledger)
        if not any(each.ending == "refusal" for each in ledger.calls):
            ledger.verdicts += billing.violations(ledger)

    async def _pass_round(self):
        """Return the tasks that are unfinished when nothing more happens by itself."""
        events = None
        while events != len(self.ledger.lines):
            events = len(self.ledger.lines)
            await asyncio.to_thread(self._cluster.run_until_idle, raise_failures=False)
            await asyncio.to_thread(self._cluster.advance, 1)  # No sleep is longer.
            while self._requests:
                await asyncio.wrap_future(self._requests.pop())
        root = await self._handle.task()
        self.ledger.endings.append(Ending(root["status"], root["error"] or "", []))
        tasks = [each async for each in self._client.tasks(tenant=self.task_id)]
        return [each for each in reversed(tasks) if each["status"] not in ENDED]

    async def _repair(self, task):
        (repair,) = self._dice.choices(list(REPAIRS), list(REPAIRS.values()))
        pause = task["paused"]
        self.ledger.lines.append(f"person: repairs by {repair}: {pause}")
        booked = self._booked_key(pause) if repair == "result" else None
        if booked is not None:
            self.ledger.forgotten[booked] = len(self.ledger.calls)
            await self._client.resume(pause["workflow_id"], results={pause["step"]: "given"})
        elif repair == "filter":
            await self._operate(self._client.resume_tasks)
        elif repair == "cancel" and not self.ledger.is_cancelled:
            self.ledger.is_cancelled = True
            await self._cancel()
        else:
            task_id = pause["task_id"] if repair == "id" else task["id"]
            repair = "id" if task_id == pause["task_id"] else "ancestor"
            await self._client.resume(task_id)
        self._counts[f"repairs by {repair}"] += 1
        self._counts["repairs of children"] += pause["task_id"] != pause["workflow_id"]
        self._counts["repairs of compensations"] += bool(_COMPENSATION.match(pause["step"]))

    def _booked_key(self, pause):
        """The person asks the bank whether the paused call has had its effect."""
        label = re.search(r"<(.*?)>", pause["error"])
        booked = {e.work.label: e.key for e in self.ledger.calls if e.has_effect}
        return booked.get(label[1]) if label else None
