"""Runs one generated program on the worker's executor, and writes down all that happens.

The seed decides the delays, and what disturbs the workflow. This module judges nothing. It also
runs with the packages of the last release, so it must use only what they have.
"""

from __future__ import annotations

import asyncio
import contextvars
import json
import random
import re
import sys
from contextlib import closing, suppress
from types import SimpleNamespace

from quorate import Context
from quorate.cluster.state_machine.tasks.commands import Cancel, Fail, Release, Retry
from quorate.cluster.state_machine.workflows.commands import Signal
from quorate.protocol.wire.encoding import encode
from quorate.worker.executor import HandlerRun
from quorate.worker.runs.large_values import without_steps
from quorate.worker.worker import Shared, WorkerSteps
from tests.worker.steps.generated.probe import Code, Item
from tests.worker.steps.generated.programs import generate
from tests.worker.steps.generated.trials import RETRIES, Settings, Trials
from tests.worker.steps.generated.user import Plan, User
from tests.worker.steps.transcripts.direct_cluster import PACKED, DirectCluster, as_sent
from tests.worker.steps.transcripts.virtual_time import VirtualLoop

SECONDS_MAX = 100
RUNS_MAX = 100  # Under the earlier versions, some programs never end.
_OF_OUTCOMES = ("result", "error", "retry", "started", "exception", "choice", "cause", "fields")
_TRACEBACK = re.compile(r'"traceback": "(\\.|[^"\\])*"')  # It has the paths of files.
_RESUMABLE = re.compile(r'"resumable": \{[^}]*\}, ')  # The pages of 0.5.0 lack this field.
# The cluster of 0.5.0 chooses a child's id itself, and ignores the one that a worker proposes.
# 0.10.0 saved these after a digest of inputs, for checks that its workflows no longer get.
_MARKS = re.compile(r' \d+(\.[0-9a-f]*){4}(?=")')
_ADVICE = re.compile(r'(?<=so the order has changed).*match_steps=\\?"number\\?"\)?')
_PROPOSED_ID = re.compile(r'(?<=\}), "task_id": "[0-9a-f-]{14}8[0-9a-f-]{21}"')
# Tasks store the modules of the programs' exceptions, and the digests have the second name.
_TESTS, _RECORDED_TESTS = "tests.worker.", "tests.node.worker."
# The advice in errors is no behaviour. These patterns lead to the recorded words.
_RECORDED_ADVICE = {
    " --new-keys": "",
    ", or an earlier one that made any undone step's key": "",
    r"\. If nothing was undone, that could [^`]*`quorate resume ID --from ('timeout:[^']+')`"
    "[^.]*? has completed": r", or \1 if none was",
    r"\. (If nothing was undone, that could|To try this compensation) .*? that has completed": (
        ", or this one if none was"
    ),
    r"(with the step ('[^']+'), and this run .*?)go forward instead, as .*? shows": (
        r"\1name \2 there"
    ),
    r'the option (match_steps=\\*"[a-z]+\\*")': r"@task(\1)",
    r'give the task (match_steps=\\*"[a-z]+\\*")': r"write @task(\1)",
    "To start over, use `quorate resume ID --from STEP` with": (
        "A plain retry would fail again: retry with `from` set to"
    ),
    "was undone(, or this one if none was| or has failed)": "must run again",
    "(the first step that was undone), or ('[^']+') if none was": r"\2, or to \1",
    "use `quorate resume ID --from STEP` with (the first step that was undone)": (
        r"retry from \1 (from_step in Python)"
    ),
    "name ('[^']+') there": r"retry from \1",
    "resume (from '|the task)": r"retry \1",
}
_MENDS_GROUPS = any(name.endswith(".steps.interpreter.task_groups") for name in sys.modules)


class MendedTaskGroup(asyncio.TaskGroup):
    """Before Python 3.13, a failed group leaves its task cancelling, which breaks its timeouts."""

    async def __aexit__(self, *error):
        # In later releases of Python 3.12, a group forgets its task at its exit.
        task, had_cancelled = self._parent_task, self._parent_cancel_requested
        try:
            return await super().__aexit__(*error)
        finally:
            if sys.version_info < (3, 13) and self._parent_cancel_requested and not had_cancelled:
                task.uncancel()


class Player:
    """Holds the handlers of generated programs."""

    def __init__(self):
        self.handlers = {}
        self.trials = Trials(Settings(), None)
        self.trials.serve(self)
        Item.__hash__ = lambda item: ord(item.name)

    def serve(self, *handlers, middleware, **_settings):
        self.handlers |= {each.name: each for each in handlers}
        self.middleware = middleware

    def transcript(self, version, seed):
        with closing(VirtualLoop()) as loop:
            return loop.run_until_complete(_Play(self, generate(seed), version, loop).run())


def _plan(dice, program):
    versions = [("patched",)] + [(each, "patched") for each in program.sources]
    return Plan(
        replays=dice.random() < 0.15,
        cuts=(dice.randrange(12),) * (dice.random() < 0.4),
        cancel=dice.randrange(12) if dice.random() < 0.4 else None,
        retries=dice.choice(RETRIES),
        calls_directly=dice.random() < 0.4,
        versions=dice.choice(versions[-2:]),
    )


class _Play:
    """The worker of one workflow, and the client of its `User`."""

    def __init__(self, player, program, version, loop):
        self._player, self._program, self._version, self._loop = player, program, version, loop
        self._dice = random.Random(f"{version} {program.seed}")
        self._id = Trials.id_of(program, 0)
        self._lines = []
        self._runs = {}
        self._tokens = set()
        loop.set_exception_handler(self._on_error)

    async def run(self):
        plan = _plan(self._dice, self._program)
        self._shared = Shared(self._loop, plan.replays)
        self._cluster = DirectCluster(self._version, self._on_events)
        user = self._submit(plan)
        with suppress(TimeoutError):
            async with asyncio.timeout(SECONDS_MAX):
                await self._follow(user)
        for run in list(self._runs.values()):
            await run.abandon()
        return "\n".join([self._program.source, *self._lines, ""])

    def _note(self, text, *values):
        sent = (_without_objects(as_sent(each)) for each in values)
        shown = (_TRACEBACK.sub("", json.dumps(each, sort_keys=True)) for each in sent)
        shown = (_RESUMABLE.sub("", each).replace(_TESTS, _RECORDED_TESTS) for each in shown)
        text = _ADVICE.sub("", text)
        shown = (_MARKS.sub("", _PROPOSED_ID.sub("", each)) for each in shown)
        shown = (_ADVICE.sub("", each) for each in shown)
        for pattern, recorded in _RECORDED_ADVICE.items():
            shown = [re.sub(pattern, recorded, each) for each in shown]
            text = re.sub(pattern, recorded, text) if "match_steps" in pattern else text
        self._lines.append(" ".join([f"{self._loop.time():.4f}", text, *shown]))

    def _note_of_program(self, text):
        context = Context.current()
        self._note(text + " (replaying)" * bool(context and context.is_replaying))
        if context is not None and "sees" in text:
            context.progress(len(self._lines))

    def _on_error(self, _loop, details):
        if "handle" in details:  # The others come from the garbage collector.
            self._note(f"ERROR in a callback: {details['exception']!r}")

    def _delay(self):
        return self._dice.choice([0.001, 0.001, 0.002, 0.005, 0.03])

    def _later(self, function, *arguments):
        self._loop.call_later(self._delay(), function, *arguments, context=contextvars.Context())

    # The user.

    def _submit(self, plan):
        trials, program = self._player.trials, self._program
        user = trials._users[self._id] = User(self, self._id, plan)
        user.ledger.lines = SimpleNamespace(append=self._note_of_program)
        handlers = trials._handlers[plan.replays]
        piece = handlers["plain piece" if program.style == "plain" else "async piece"]
        trials._versions[self._id] = {
            name: Code(trials._compiled(program, name), piece) for name in program.sources
        }
        # Where the worker mends the group itself, it must give what 0.5.0 gave with a mended one.
        if program.kinds & {"timeout", "outlasted"} and not (_MENDS_GROUPS and self._version >= 3):
            for code in trials._versions[self._id].values():
                code.names["TaskGroup"] = MendedTaskGroup
        limit = self._dice.choice([{}, {"timeout": 600}])
        handler = handlers[program.style].using(id=self._id, tenant=self._id, **limit)
        if self._dice.random() < 0.1:
            self._shared.uses_steps[handler.name] = False
        self._cluster.submit(handler.submission({Item(name) for name in "xyz"}))
        return user

    async def _follow(self, user):
        cluster, ended = self._cluster, ("completed", "failed", "cancelled")
        for retry in (*user.plan.retries, None):
            while self._runs or (page := cluster.page(self._id))["status"] not in ended:
                await cluster.changed.wait()
            self._note(f"the task is {page['status']}")
            if retry is None or page["status"] == "completed":
                return
            user.ledger.endings.append(page["status"])
            names = (each["name"] for each in page["steps"] if each["kind"] != "signal")
            from_step = next(names, None) if retry == "fresh" else None
            if self._version >= 4:
                cluster.apply(Retry.resuming(self._id, from_step))
            else:
                cluster.apply(Retry(self._id, from_step=from_step))

    def handle(self, _task_id):
        return self

    async def cancel(self, *, force):
        await self._request(Cancel(self._id, force=force))

    async def signal(self, task_id, name, value):
        await self._request(Signal(task_id, name, encode(value, PACKED), str(PACKED)))

    async def call(self, name, body):
        lease = body["id"], body["lease_token"]
        crash = Fail(*lease, "crashed", has_crashed=True)
        await self._request(crash if name == "fail" else Release(*lease))

    async def _request(self, command):
        self._later(self._cluster.apply, command)
        answered = asyncio.Event()
        self._later(self._later, answered.set)
        await answered.wait()

    # The worker.

    def _on_events(self, events):
        if any(each.task_id and each.kind != "step" for each in events):
            self._later(self._take_leases)

    def _take_leases(self):
        leases = self._cluster.leases()
        for token, lease in leases.items():
            if token not in self._tokens and len(self._tokens) < RUNS_MAX:
                self._tokens.add(token)
                self._start(lease)
        for token, run in list(self._runs.items()):
            if token not in leases or leases[token]["cancel_requested"]:
                reason = "cancelled" if token in leases else "lease lost"
                self._note(f"{token} is told: {reason}")
                run.stop(reason)

    def _start(self, lease):
        token, player = lease["lease_token"], self._player
        if lease["steps"] and self._dice.random() < 0.15:
            lease = without_steps(lease)
        self._note(f"{token} leases {lease['id']}", _outline(lease["steps"] or {}))
        steps, handler = WorkerSteps(self._call, self._shared), player.handlers[lease["type"]]
        run = HandlerRun(handler, lease, None, self, player.middleware, steps=steps)
        self._runs[token] = run
        run.start()
        if self._dice.random() < 0.1:
            self._later(self._drain, token)

    def _drain(self, token):
        if token in self._runs:
            self._note(f"{token} is told: drain")
            self._runs[token].drain()

    def _call(self, name, body, _extras, on_answer):
        # The releases marked only some errors, from which they guessed an effect. Now all are.
        for step in body.get("steps", ()):
            if not step.get("error", "").startswith(("ConnectionError", "TimeoutError")):
                step.pop("uncertain", None)
        self._note(f"calls {name}", body)
        answering = self._answer(name, body, on_answer)
        return self._loop.create_task(answering, context=contextvars.Context())

    async def _answer(self, name, body, on_answer):
        cluster, code = self._cluster, None
        await asyncio.sleep(self._delay())
        if name == "add_steps":
            code = "invalid" if self._dice.random() < 0.01 else cluster.add_steps(body)
        while not (page := cluster.page(body["id"], body["cursor"]))["steps"] and "wait" in body:
            await cluster.changed.wait()
        await asyncio.sleep(self._delay())
        self._note(f"gets for {name}", code or _outline(page))
        try:
            on_answer(*((409, {"code": code}) if code else (200, page)))
        except Exception as error:  # noqa: BLE001 - Nobody awaits this task.
            self._note(f"ERROR at an answer: {error!r}")

    def on_progress(self, token, value):
        self._note(f"{token} reports", value)

    def on_outcome(self, token, outcome):
        fields = {name: getattr(outcome, name, None) for name in _OF_OUTCOMES}
        self._note(f"{token} ends", {name: each for name, each in fields.items() if each})
        self._later(self._cluster.report, self._runs.pop(token).context.task_id, token, outcome)


def _without_objects(value, name=None):
    """The releases also stored those attributes of exceptions that are no scalars."""
    if isinstance(value, list):
        return list(map(_without_objects, value))
    if not isinstance(value, dict):
        return value
    dropped = ("attributes", "exceptions") if name == "attributes" else ()
    return {key: _without_objects(each, key) for key, each in value.items() if key not in dropped}


def _outline(page):
    return [f"{e['name']} {e['status']} {e['position']}" for e in page.get("steps", ())]
