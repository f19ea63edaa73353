"""Runs an agent in a workflow of the test cluster."""

import asyncio
import sys

import pytest

from quorate import Context, task
from quorate.pydantic_ai import Output
from tests.worker.cheap_workers import cheap_workers  # noqa: F401 - pytest finds it here.


@pytest.fixture
def start(quorate_cluster):
    """Start a workflow that returns an agent's answer. It is replayed after each step."""

    def start(agent, prompt="hello", *others, replay=True):
        @task("ask", output=Output)
        async def ask(_context: Context) -> str:
            return (await agent.run(prompt)).output

        quorate_cluster.serve(ask, *others, replay=replay)
        return ask.submit()

    return start


@pytest.fixture(autouse=True)
def closed_loops(monkeypatch):
    """`run_sync` leaves an event loop on its thread, which would warn when it is collected."""
    loops, set_loop = [], asyncio.set_event_loop

    def note(loop):
        if "pydantic" in sys._getframe(1).f_globals["__name__"]:
            loops.append(loop)
        set_loop(loop)

    monkeypatch.setattr(asyncio, "set_event_loop", note)
    yield
    for each in loops:
        each.close()
