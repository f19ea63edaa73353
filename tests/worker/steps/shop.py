"""A shop whose bank honours idempotency keys, for the tests of repairs and cancels."""

from __future__ import annotations

import asyncio
import json
import re
import shlex
import threading
from contextlib import closing
from http.client import HTTPConnection
from urllib.parse import urlsplit

from quorate import Context, GiveUp, StepFailed, task
from tests.waiting import until
from tests.worker.steps.trail import settle


class Shop:
    """Each call has its effect once for each key. One in `broken` then fails, as after a 500."""

    def __init__(self, cluster, client, command_line):
        self.cluster, self.client, self._command_line = cluster, client, command_line
        self.broken = set()
        self.gates = {}  # By effect: two events, for its beginning and its end.
        self._booked = {}

    @property
    def effects(self):
        self.settle()
        return " ".join(self._booked.values())

    def settle(self):
        until(lambda: not self.client.operations())
        settle(self.cluster)

    def call(self, effect):
        if effect in self.gates:
            self.gates[effect][0].set()
            assert self.gates[effect][1].wait(30)
        self.book(effect)
        if effect in self.broken:
            raise GiveUp(f"500 from {effect}")
        return effect

    def book(self, effect):
        self._booked.setdefault(Context.current().step_key, effect)

    def step(self, context, effect):
        return context.step(effect, self.call, effect)

    def begin(self, handler, *others, broken=""):
        """Run *handler* as far as it comes, and then mend everything."""
        self.broken = set(broken.split())
        self.cluster.serve(handler, *others)
        handle = handler.submit()
        self.settle()
        self.broken = set()
        return handle

    def cancel_during(self, effect, handler):
        began, may_end = self.gates[effect] = threading.Event(), threading.Event()
        self.cluster.serve(handler)
        handle = handler.submit()
        assert began.wait(30)
        handle.cancel()
        may_end.set()
        self.settle()
        return handle

    def status(self, handle):
        self.settle()
        return handle.status()

    def child(self, handle, name):
        step = next(step for step in handle.steps() if step["name"] == name)
        return self.client.handle(step["task_id"])

    def run(self, *arguments):
        return self._command_line.run(*arguments, "--url", self.cluster.url)

    def post(self, path, body):
        connection = HTTPConnection(urlsplit(self.cluster.url).netloc)
        with closing(connection):
            connection.request("POST", path, json.dumps(body), {"Content-Type": "application/json"})
            assert connection.getresponse().status == 202

    def follow(self, text, **words):
        """Run the last command that *text* advises."""
        command = re.findall(r": quorate (resume [-\w#:' ]+?)(?: \(\w+\))?$", text, re.MULTILINE)
        done = self.run(*[words.get(word, word) for word in shlex.split(command[-1])])
        assert done.returncode == 0, done.stderr
        return done

    def saga(self):
        @task("order")
        async def order(context):
            try:
                await self.step(context, "charge")
                await self.step(context, "ship")
            except (StepFailed, asyncio.CancelledError):
                await self.step(context, "refund")
                raise

        return order
