"""The real state machine, called without Raft and HTTP, whose timing would show in a transcript.

It also runs with the packages of the last release, so it must use only what they have.
"""

from __future__ import annotations

import asyncio
import itertools
import uuid
from types import SimpleNamespace

import msgpack

from quorate.cluster.state_machine.commands import RaiseVersion, Refused, Tick
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.scheduling.commands import Offer, Register
from quorate.cluster.state_machine.scheduling.queries import WorkerLeases
from quorate.cluster.state_machine.tasks.commands import Complete, Fail, Release, Submit
from quorate.cluster.state_machine.workflows.commands import Restart, Suspend
from quorate.cluster.state_machine.workflows.queries import GetSteps
from quorate.gateway.delivery.leases import serialize_lease
from quorate.gateway.resources import new_steps
from quorate.gateway.responses.steps import cursor_of, serialize_page
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.gateway.submitting import submissions
from quorate.protocol.wire.encoding import Format, encode
from quorate.worker.outcomes import Completed, Failed

# For each version of replays, the rules of its recording. Released rules never change.
RULES = {1: 6, 2: 6, 3: 6, 4: 11, 5: 12, 6: 13}
PACKED = Format.MSGPACK


def as_sent(value):
    return msgpack.unpackb(encode(value, PACKED))


class DirectCluster:
    """It has one worker, which replays by *version*. *on_events* gets the events of each entry."""

    def __init__(self, version, on_events):
        self.changed = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._machine = StateMachine(lease_ms=10**9)
        self._on_events = on_events
        self._timer = None
        self._service = SimpleNamespace(defaults=SubmitDefaults(), rules=RULES[version])
        numbers = itertools.count(1)
        submissions.new_id = lambda: str(uuid.UUID(int=next(numbers)))
        self.apply(RaiseVersion(RULES[version]))
        self.apply(
            Register("w", "w", ("default",), (), (), 99, "n", runs_steps=True, replay=version)
        )
        self.apply(Offer("w", 1, 99, is_standing=True))

    def apply(self, command):
        """Returns the code of the refusal, or None."""
        machine, now = self._machine, int(self._loop.time() * 1000)
        (reply,), events = machine.apply_entry(
            [command],
            index=machine.applied_index + 1,
            term=1,
            cluster_time_ms=now,
            wall_time_ms=now,
        )
        if self._timer is not None:
            self._timer.cancel()
        if due := [each for each in machine.next_deadline() if each is not None]:
            self._timer = self._loop.call_at((min(due) + 0.5) / 1000, self.apply, Tick())
        self.changed.set()
        self.changed.clear()
        self._on_events(events)
        return str(reply.refusal) if isinstance(reply, Refused) else None

    def submit(self, submission):
        items = [(0, as_sent(submission.body()))]
        tasks = submissions.listed_tasks(items, {}, self._service.defaults, PACKED, path="")
        assert self.apply(Submit(tasks)) is None

    def leases(self):
        """The worker's leases, by their tokens."""
        leases = self._machine.answer(WorkerLeases("w"))
        return {each.token: as_sent(serialize_lease(each)) for each in leases}

    def page(self, task_id, cursor=None):
        return as_sent(serialize_page(self._machine.answer(GetSteps(task_id, cursor_of(cursor)))))

    def add_steps(self, body):
        value = as_sent(body)
        task_id = value.pop("id")
        call = SimpleNamespace(headers={}, service=self._service)
        adding = new_steps._adding_of(SimpleNamespace(value=value, format=PACKED, call=call))
        return self.apply(adding(task_id))

    def report(self, task_id, token, outcome):
        if isinstance(outcome, Completed):
            command = Complete(task_id, token, encode(outcome.result, PACKED), str(PACKED))
        elif isinstance(outcome, Failed):
            command = _failure(task_id, token, outcome)
        elif outcome.call == "restart":
            checkpoint = encode({"checkpoint": outcome.fields["checkpoint"]}, PACKED)
            read = tuple(outcome.fields["read"].items())
            command = Restart(task_id, token, checkpoint, str(PACKED), read)
        else:
            fields = dict(outcome.fields)
            until, cursor = tuple(map(tuple, fields.pop("until"))), fields.pop("cursor", None)
            read = tuple(fields.pop("read", {}).items())
            command = Suspend(task_id, token, until, cursor_of(cursor), read=read, **fields)
        return self.apply(command)


def _failure(task_id, token, failed):
    if failed.is_returned:
        return Release(task_id, token)
    fields = {**(failed.choice or {}), **(failed.cause or {})}
    return Fail(
        *(task_id, token, failed.error, failed.retry),
        started=failed.started,
        exception=failed.exception and encode(failed.exception, PACKED),
        is_cancelled="cancelled" in fields,
        step=fields.get("step"),
        cursor=cursor_of(fields.get("cursor")),
    )
