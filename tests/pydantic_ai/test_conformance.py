"""Pydantic AI's own suite for durable engines, against a real node."""

import asyncio

import pytest
from pydantic_ai.durable_exec.conformance import DurableEngineSuite, EngineRun

from quorate import Context, task
from quorate.pydantic_ai import QuorateDurability

pytestmark = pytest.mark.long


class Engine:
    """Its workflow waits for a signal after the agent's run, so each signal causes a replay."""

    name = "Quorate"

    def __init__(self, cluster, *, encrypt):
        self._cluster, self._encrypt = cluster, encrypt

    def durability(self):
        return QuorateDurability(encrypt=self._encrypt, stream=self.streams)

    async def run(self, agent, prompt):
        @task("conformance", max_attempts=1)
        async def workflow(context: Context) -> None:
            try:
                self._output = (await agent.run(prompt)).output
            except Exception as error:  # noqa: BLE001 - The suite judges it.
                self._output = error
            while True:
                await context.signal("again")

        self._cluster.serve(workflow)
        self._handle = workflow.submit()
        return await self._recorded()

    async def recover(self, _run, *, after=None):
        del self._output
        if after is None:
            self._handle.signal("again")
        else:
            first_lost = self._steps("completed")[after]
            self._handle.cancel(force=True)
            self._handle.resume(from_step=first_lost, keep_keys=False)
        return await self._recorded()

    async def _recorded(self):
        await asyncio.to_thread(self._cluster.run_until_idle)
        assert all("by force" in each for each in self._handle.task()["warnings"] or ())
        failed = self._steps("failed")
        return EngineRun(self._handle.id, self._output, self._steps("completed"), failed=failed)

    def _steps(self, status):
        steps = sorted(self._handle.steps(), key=lambda each: each["added"])
        steps = [each for each in steps if not each["name"].startswith("note:")]
        return [e["name"] for e in steps if e["kind"] == "function" and e["status"] == status]


class TestQuorate(DurableEngineSuite):
    @pytest.fixture(params=["clear", "encrypted"])
    def engine(self, request, quorate_cluster):
        engine = Engine(quorate_cluster, encrypt=request.param == "encrypted")
        engine.streams = "concurrent" not in request.node.name  # That case's model cannot stream.
        return engine
