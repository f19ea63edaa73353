"""Checks a program against all unfinished tasks and all schedules of a cluster. It only reads.

It holds one page of tasks, and the steps of a bounded number of workflows.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from itertools import chain, product
from typing import Any

from quorate.base.errors import ConfigurationError
from quorate.base.values.constants import DEFAULT_QUEUE
from quorate.cli.applying import ApplyOptions, renamed_schedules
from quorate.cli.checking.findings import Finding, Findings
from quorate.cli.checking.judging import can_start, judge_data, judge_steps
from quorate.cli.checking.leftovers import Leftovers
from quorate.cli.checking.local_run import Program
from quorate.cli.checking.retried_children import judge_children
from quorate.cli.checking.saved_tasks import is_large, may_be_workflow, read_rest
from quorate.cli.checking.upgrade_breaks import add_breaks
from quorate.client.client import Client
from quorate.client.declarations import Queue, name_of
from quorate.client.errors import RequestRefused, TaskUnknown
from quorate.client.filters import TaskFilters
from quorate.cluster.state_machine.queue_patterns import matches
from quorate.gateway.access.roles import Role, queues_with
from quorate.protocol import types
from quorate.runtime.mistakes import suggestion
from quorate.worker.loading.declared import Modules, declarations_in
from quorate.worker.schedules import schedules_of
from quorate.worker.session.actions import Object
from quorate.worker.tasks import queues_of

WORKFLOWS_MAX = 100  # At a time, each with up to one page of steps. Larger ones take turns.
# In the order in which most tasks pass them, so that a task that moves on is seen later.
UNFINISHED: tuple[types.TaskStatus, ...] = (
    "scheduled", "blocked", "retrying", "pending", "processing",
)  # fmt: skip
_OTHER_QUEUES = "--queue leaves out other queues"


class Survey:
    """One check. Without *queues*, it covers all that the token may see."""

    def __init__(
        self,
        client: Client,
        program: Program,
        *,
        modules: Modules,
        application: str | None = None,
        queues: Collection[str] = (),
        with_failed: bool = False,
    ) -> None:
        """*modules* and *application* are those that `quorate apply` would get."""
        self.findings = Findings()
        self.leftovers = Leftovers(program.handlers)
        self.counts: Counter[str] = Counter(tasks=0, workflows=0, schedules=0)
        self.dead_letters = 0  # How many the check has left out.
        self.total = 0  # How many tasks and workflows there were at the start.
        self._client = client
        self._program = program
        self._modules = modules
        self._application = application
        self._queues = queues
        self._statuses = (*UNFINISHED, "failed") if with_failed else UNFINISHED
        self._served_queues = queues_of(program.handlers)
        self._workflow_types: set[str] = set()
        self._workflow_slots = asyncio.Semaphore(WORKFLOWS_MAX)
        self._large_task_lock = asyncio.Lock()

    @property
    def done(self) -> int:
        """How many tasks and workflows have been checked."""
        return self.counts["tasks"] + self.counts["workflows"]

    async def run(self) -> None:
        """Check everything. The caller must have made the process `read_only`."""
        access = await self._client.call("access", {})
        if "read" not in access["roles"]:  # The role `monitor` would get tasks without their data.
            raise ConfigurationError(f"the token {access['name']} does not have the role read")
        readable = queues_with(access, Role.READ)  # A further grant may list other queues too.
        if readable is not None:
            self.leftovers.add_unseen("the token is not valid for all queues")
        all_queues = await self._client.queues()
        queues = [queue for queue in all_queues if matches(readable, queue["name"])]
        schedules: list[Object] = [
            {**schedule}
            for schedule in await self._client.schedules()
            if "queue" not in schedule or matches(readable, schedule["queue"])
        ]
        self._count(queues)
        self._check_queue_names(queues, schedules)
        self._check_schedules(schedules)
        chosen_queues = dict.fromkeys(self._queues or [""])  # "" stands for all queues.
        try:
            async with asyncio.TaskGroup() as group:
                for status, queue in product(self._statuses, chosen_queues):
                    filters: TaskFilters = {"status": status}
                    if queue:
                        filters["queue"] = queue
                    async for task in self._client.tasks(**filters):
                        if not matches(readable, task["queue"]):
                            continue
                        if may_be_workflow(task) or "data_bytes" in task:
                            await self._workflow_slots.acquire()
                            group.create_task(self._read_and_check(task))
                        else:
                            self._add(task, self._judge_data(task))
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None
        handlers = self._program.handlers.values()
        await add_breaks(self.findings, self._client, handlers, self._workflow_types)

    def check_unsent(self, tasks: Sequence[Mapping[str, Any]] | None) -> None:
        """Check the tasks of an outbox, which the cluster does not have yet."""
        if tasks is None:
            self.leftovers.add_unseen("the outbox could not be read")
        for task in map(dict, tasks or ()):
            if self._queues and self._queue_of(task) not in self._queues:
                self.leftovers.add_unseen(_OTHER_QUEUES)
                continue
            self.findings.add(judge_data(self._program, task), task["type"], "task", task["id"])
            self.leftovers.add_task(task, task["id"])
            self.counts["tasks"] += 1
            self.total += 1

    def _count(self, queues: list[types.Queue]) -> None:
        """Count the tasks to check, and note which ones the check leaves out."""
        for queue in queues:
            depth: Object = queue["depth"]
            has_failed = bool(depth.get("failed") or queue["dead_letters"])
            if self._queues and queue["name"] not in self._queues:
                if has_failed or any(depth.get(status) for status in UNFINISHED):
                    self.leftovers.add_unseen(_OTHER_QUEUES)
                continue
            self.total += sum(depth.get(status, 0) for status in self._statuses)
            if has_failed and "failed" not in self._statuses:
                self.dead_letters += queue["dead_letters"]
                self.leftovers.add_unseen("failed tasks are checked only with --failed")

    def _check_queue_names(self, queues: list[types.Queue], schedules: list[Object]) -> None:
        """Report unknown queues. The cluster omits empty queues, so the program's count too."""
        declared = declarations_in(list(chain.from_iterable(self._modules.values())))
        known = {
            *self._served_queues,
            *(queue["name"] for queue in queues),
            *(item.name for item in declared if isinstance(item, Queue)),
            *(self._queue_of(schedule["task"]) for schedule in schedules),
        }
        for name in sorted(set(self._queues) - known):
            hint = suggestion([name], sorted(known))
            text = f"neither the cluster nor the program has the queue of this --queue{hint}"
            self.findings.add([Finding("unknown_queue", text)], name, "queue", name)
            self.leftovers.add_unseen("a --queue is unknown")

    def _check_schedules(self, schedules: list[Object]) -> None:
        options = ApplyOptions(application=self._application)
        replaced = renamed_schedules(schedules, self._modules, options)
        declared = schedules_of(self._program.handlers.values())
        replaced |= declared.keys()
        for name in sorted(declared.keys() - {schedule["name"] for schedule in schedules}):
            type_ = declared[name].task.type
            if not self._queues or self._queue_of({"type": type_}) in self._queues:
                text = "the cluster does not have it yet, so deploying this code starts it"
                self.findings.add([Finding("new_schedule", text)], type_, "schedule", name)
        for schedule in schedules:
            name, task = schedule["name"], schedule["task"]
            if self._queues and self._queue_of(task) not in self._queues:
                self.leftovers.add_unseen(_OTHER_QUEUES)
                continue
            findings = judge_data(self._program, task)
            if findings and name in replaced:
                text = f"the deployment must replace it before its next run: {findings[0].text}"
                findings = [Finding("needs_apply", text)]
            self.findings.add(findings, task["type"], "schedule", name)
            self.leftovers.add_task(task, name)
            self.counts["schedules"] += 1

    def _queue_of(self, task: Object) -> str:
        """The queue of a schedule's next task."""
        handler = self._program.handlers.get(task["type"])
        handler_queue = None if handler is None else handler.options.get("queue")
        return name_of(task.get("queue") or handler_queue or DEFAULT_QUEUE)

    def _judge_data(self, task: Object) -> list[Finding]:
        if task.get("body_unavailable"):
            return [Finding("unchecked", "no reachable node has its data")]
        findings = judge_data(self._program, task)
        if task["queue"] not in self._served_queues and can_start(findings):
            text = f"no handler names its queue {task['queue']!r}: a worker needs it in --queues"
            findings.append(Finding("other_queue", text))
        return findings

    async def _read_and_check(self, task: Object) -> None:
        """Check a task that needs further reads, and release the slot that `run` has acquired."""
        try:
            if task["type"] in self._program.handlers and not task.get("body_unavailable"):
                await self._check_whole(task)
            else:
                self._add(task, self._judge_data(task))
        except TaskUnknown:  # It was deleted meanwhile.
            self.total -= 1
        except RequestRefused as error:
            self._add(task, [Finding("unchecked", f"it could not be read: {error.detail}")])
        finally:
            self._workflow_slots.release()

    async def _check_whole(self, task: Object) -> None:
        client = self._client
        first = await client.steps_page(task["id"]) if may_be_workflow(task) else None
        async with self._large_task_lock if is_large(task, first) else contextlib.nullcontext():
            saved = await read_rest(client, task, first)
            if saved.task["status"] not in self._statuses:  # It has ended meanwhile.
                self.total -= 1
                return
            findings, run = self._judge_data(saved.task), None
            if saved.is_workflow and can_start(findings):
                step_findings, run = await judge_steps(self._program, saved)
                findings += step_findings
            if run is not None:
                self.leftovers.add_run(saved, run)
                if saved.task["status"] == "failed":
                    findings += await judge_children(client, saved, run)
            self._add(task, findings, is_workflow=saved.is_workflow)

    def _add(self, task: Object, findings: list[Finding], *, is_workflow: bool = False) -> None:
        is_workflow |= "replay" in task
        if is_workflow:
            self._workflow_types.add(task["type"])
        self.counts["workflows" if is_workflow else "tasks"] += 1
        self.leftovers.add_task(task, task["id"])
        if is_workflow or may_be_workflow(task):
            self.leftovers.add_findings(task["type"], findings)
        if findings:
            self.findings.add(findings, task["type"], "task", task["id"])
