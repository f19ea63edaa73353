"""Runs one chat on the real executor and state machine, and deploys a change at each of its waits.

Time is virtual. If `check` predicts a stop, the operator tries that code, and follows the advice.
"""
# ruff: noqa: ASYNC110 - Its sleeps take no time.

import asyncio
import contextvars
import random
import re
import time
from collections import Counter
from contextlib import closing

from quorate.base.values.step_values import NEWEST_REPLAY
from quorate.cli.checking.judging import judge_data, judge_steps
from quorate.cli.checking.local_run import Program
from quorate.cli.checking.saved_tasks import SavedTask
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.workflows.commands import Signal
from quorate.gateway.responses.tasks import serialize_task
from quorate.gateway.submitting import submissions
from quorate.protocol.wire.encoding import encode
from quorate.worker.executor import HandlerRun
from quorate.worker.outcomes import Failed
from quorate.worker.runs.large_values import without_steps
from quorate.worker.worker import Shared, WorkerSteps
from tests.pydantic_ai.deployments import programs
from tests.pydantic_ai.deployments.ledger import Ledger
from tests.worker.steps.transcripts.direct_cluster import PACKED, DirectCluster, as_sent
from tests.worker.steps.transcripts.virtual_time import VirtualLoop

ID = "00000000-0000-7000-8000-000000000000"
WAITS_MAX = 40
_QUESTION = re.compile(r"\w+ (\d+)/tool (\d+)\.(\d+)/ask#")


def run(seed):
    """Returns the trial, after its end."""
    new_id = submissions.new_id
    with closing(VirtualLoop()) as loop:
        loop._now, loop._clock_resolution = float(int(time.time()) + 3_600), 1e-5
        try:
            return loop.run_until_complete(Trial(seed).run())
        finally:
            submissions.new_id = new_id


class Trial:
    def __init__(self, seed):
        self.counts = Counter()
        self._dice = random.Random(seed)
        self._code, plans = programs.generate(self._dice)
        self.ledger = Ledger(self._dice, plans)
        self.ledger.lines.append(f"seed {seed}: {self._code}\n{plans}")
        self._messages = [*map(str, range(len(plans))), "bye"]
        self._runs, self._tokens, self._questions = {}, set(), {}
        self._patched = self._remedy = None
        self._replays, self._may_guess = 0, False
        self._deadline = None

    async def run(self):
        self._loop = asyncio.get_running_loop()
        self._shared = Shared(self._loop)
        self._cluster = DirectCluster(NEWEST_REPLAY, self._on_events)
        self._deploy(self._code)
        self._cluster.submit(self._handlers["chat"].using(id=ID).submission())
        await self._settle()
        await self._end_wait()
        for _ in range(WAITS_MAX):
            if self.ledger.faults or self._task(ID)["status"] != "blocked":
                break
            await self._change()
            await self._end_wait()
            self.ledger.expect(self._remedy is None, "check has predicted a stop in vain")
        self.ledger.expect(self._task(ID)["status"] == "completed", "the chat has not ended")
        self.ledger.expect(len(self.ledger.endings) == 3, "a message has no answer")
        self.counts.update(e for e in self.ledger.endings.values() if "answer" not in e)
        return self

    # The operator.

    def _task(self, task_id):
        return as_sent(serialize_task(self._cluster._machine.answer(GetTask(task_id))))

    def _deploy(self, code, handlers=None):
        self._code, self.ledger.request_limit = code, code.agent["request_limit"]
        self._handlers = handlers or programs.handlers_of(code, self.ledger, self._patched)

    async def _change(self):
        ledger, page = self.ledger, self._cluster.page(ID)
        code, change = programs.changed(self._dice, self._code)
        program = Program(programs.handlers_of(code, ledger, self._patched))
        children = (e for e in page["steps"] if e["kind"] == "task" and e["status"] == "open")
        if any(judge_data(program, self._task(each["task_id"])) for each in children):
            return  # `check` says that an unfinished child does not fit its handler.
        actions, endings = ledger.actions, dict(ledger.endings)
        findings, _ = await judge_steps(program, SavedTask(self._task(ID), page))
        ledger.endings = endings
        ledger.expect(ledger.actions == actions, "check has had an effect")
        ledger.lines.append(f"deploys {change}; check finds {findings}")
        self.counts["deployments"] += 1
        if any(each.kind == "stops" for each in findings):
            self.counts.update(["stops", f"stops: {change.partition(':')[0]}"])
            self._remedy = self._code
        self._deploy(code, program.handlers)

    def _on_failure(self, error, actions):
        ledger, former, self._remedy = self.ledger, self._remedy, None
        ledger.lines.append(error)
        is_advice = error.startswith("steps_changed") and "context.patched" in error
        # The manual of patches says that finding the answer may cost one refused start.
        is_guess, self._may_guess = self._may_guess and "steps_changed" in error, False
        ledger.expect((former and is_advice) or is_guess, f"check has not predicted: {error}")
        ledger.expect(actions == ledger.actions, "an effect came before the stop")
        if former:
            self._may_guess, self._patched = self._patched is None, self._code
            self._deploy(former)

    # The customer.

    async def _end_wait(self):
        waits = [e[7:].partition("#")[0] for e in self._task(ID)["blocked_on"] if "signal:" in e]
        has_clock = len(waits) < len(self._task(ID)["blocked_on"])
        replays = self._replays
        if self._runs or self._task(ID)["status"] != "blocked":
            pass  # A timer has ended during the check.
        elif waits == ["message"]:
            timeout = self._code.agent["timeout"] if self._remedy is None else None
            self._deadline = timeout and (self._messages[0], self._loop.time() + timeout + 20)
            self._signal("message", self._messages.pop(0))
        elif waits and not (has_clock and self._dice.random() < 0.4):
            decision = self.ledger.decisions[self._questions[waits[0]]] = self._dice.random() < 0.8
            self._signal(waits[0], decision)
        else:
            self.ledger.lines.append("time passes")
            while replays == self._replays:
                await asyncio.sleep(5)
        await self._settle()
        self._may_guess = False
        if self._deadline and self._loop.time() > self._deadline[1]:
            self.ledger.expect(self._deadline[0] in self.ledger.endings, "a timeout has not fired")

    def _signal(self, name, value):
        self.ledger.lines.append(f"sends {name} {value}")
        self._cluster.apply(Signal(ID, name, encode(value, PACKED), str(PACKED)))

    async def _settle(self):
        resting = ("blocked", "completed", "failed")
        await asyncio.sleep(0.3)
        while self._runs or not (self._task(ID)["status"] in resting or self.ledger.faults):
            await asyncio.sleep(0.3)

    # The worker.

    def _on_events(self, events):
        if any(each.kind == "leased" for each in events):
            self._loop.call_soon(self._take_leases, context=contextvars.Context())

    def _take_leases(self):
        for token, given in self._cluster.leases().items():
            if token not in self._tokens:
                self._tokens.add(token)
                self._replays += given["id"] == ID
                is_long = given["steps"] and self._dice.random() < 0.2
                lease = without_steps(given) if is_long else given
                steps = WorkerSteps(self._call, self._shared)
                run = HandlerRun(self._handlers[lease["type"]], lease, None, self, steps=steps)
                self._runs[token] = run, self.ledger.actions
                run.start()

    def _call(self, name, body, _extras, on_answer):
        for step in body.get("steps", ()):
            # No chat cleans up, and neither a cancel nor a timeout would stop such a step.
            self.ledger.expect(not step.get("compensates"), f"{step['name']} is protected")
            if (found := _QUESTION.match(step["name"])) and "result" in step:
                number, turn, place = map(int, found.groups())
                job = self.ledger.calls[str(number - 1), turn][place - 1]
                self._questions[step["result"]["value"]], self.ledger.decisions[job] = job, None
        answering = self._answer(name, body, on_answer)
        return self._loop.create_task(answering, context=contextvars.Context())

    async def _answer(self, name, body, on_answer):
        cluster = self._cluster
        await asyncio.sleep(self._dice.choice([0.001, 0.005]))
        code = cluster.add_steps(body) if name == "add_steps" else None
        while not (page := cluster.page(body["id"], body["cursor"]))["steps"] and "wait" in body:
            await cluster.changed.wait()
        on_answer(*((409, {"code": code}) if code else (200, page)))

    def on_progress(self, _token, _value):
        """No handler reports any."""

    def on_outcome(self, token, outcome):
        run, actions = self._runs.pop(token)
        if isinstance(outcome, Failed) and run.context.task_id == ID:
            self._on_failure(outcome.error, actions)
        self._cluster.report(run.context.task_id, token, outcome)
