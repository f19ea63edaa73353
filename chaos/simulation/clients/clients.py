"""Simulated clients: they submit and read tasks through any node, and record each request.

If the outcome of a request is unknown, they repeat it with the same id on a random node, as real
clients do. Workers (`worker.py`) and queue administrators (`queue_admin.py`) are clients, too.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from quorate.base.errors import BodyUnavailable, NotCaughtUp, NotCommitted
from quorate.base.values.new_task import (
    LEFT_OUT_BITS,
    NO_EXTRAS,
    Backoff,
    Extras,
    Idempotency,
    NewTask,
    Policy,
    TaskSpec,
    Unique,
    UniqueAmong,
)
from quorate.chaos.simulation.clients.caller import Caller, NotServed
from quorate.chaos.simulation.clients.padding import label_of, padded
from quorate.chaos.simulation.history import Attempt, History, Outcome, RequestKind
from quorate.chaos.simulation.hosts.clock import Rng
from quorate.chaos.simulation.hosts.node import Operation, SimulatedNode
from quorate.cluster.codec import pack_command
from quorate.cluster.replica import Replica
from quorate.cluster.results import Consistency
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.read_only.searches.queries import DeadPage, GetTask, TaskPage
from quorate.cluster.state_machine.scheduling.commands import Register
from quorate.cluster.state_machine.tasks.commands import Complete, CompleteBatch, Fail, Submit
from quorate.cluster.state_machine.tasks.queries import GetCounts

if TYPE_CHECKING:
    from quorate.chaos.simulation.hosts.cluster import Cluster

REPEATS_MAX = 6
READ_KINDS = (RequestKind.READ, RequestKind.STALE)
QUEUES = ("default", "mail")
DEADLY = "deadly"  # The type of tasks that kill their workers.
# The type of tasks that kill their workers after more than a minute, or at once if they share the
# worker with another task in their first seconds.
LONG_DEADLY = "long-deadly"
TYPES = ("echo", "sum")
TENANTS = (None, "acme", "umbrella")
LIMITS = ("api", "disk")
DEMANDS = ((), (("api", 1),), (("api", 2),), (("api", 1), ("disk", 2)))  # Units of the limits.
KEYED_SHARE = 0.3  # The share of tasks with an idempotency key.
REPEATED_SHARE = 0.1  # The share of submissions that repeat an earlier one.
REPEATS_FROM_MAX = 20  # A repeated submission is one of this many latest tasks.
MARK = "<marked>"  # With large bodies, half of the tasks have this text in their data.
RETENTIONS_MS = (Policy().retention_ms, 1, 500, 2_000)  # Only runs with large bodies use all.
# A bit mask that marks every option as omitted from the submission.
ALL_LEFT_OUT = sum(LEFT_OUT_BITS.values())


class Client(Caller):
    """A client process that records its requests and the newest log index that it has seen."""

    is_done = True  # After the faults are healed, the run waits until this is true.
    promise = "maintenance and erasures end once faults are healed"  # It is broken otherwise.

    def __init__(
        self,
        cluster: Cluster,
        name: str,
        nodes: Sequence[SimulatedNode],
        rng: Rng,
        history: History,
    ) -> None:
        super().__init__(cluster.world, cluster.network, name, nodes, rng)
        self.cluster, self.plan, self.judge = cluster, cluster.plan, cluster.judge
        self.history = history
        self.seen_index = 0
        self._tags = 0
        self._sent_at = 0.0  # When the client's link will have carried all earlier commands.

    def has_version(self, version: int) -> bool:
        """Whether any running node's state machine has reached *version* or a later version."""
        return any(
            node.replica is not None and node.replica.machine.version >= version
            for node in self.nodes
        )

    def body(self, label: str) -> bytes:
        """A result, or another body, that begins with *label*. The plan says how large it is."""
        return padded(label.encode(), self.plan.body_bytes)

    # Requests.

    async def write(
        self, make: Callable[[str], Command[Any]], *, node: SimulatedNode | None = None
    ) -> Attempt:
        """Propose a command once.

        *make* builds the command from a tag: a unique string that identifies this attempt.
        """
        self._tags += 1
        tag = f"{self.name}/{self._tags}"
        command = make(tag)
        node = node or self.pick()
        attempt = self._begin(node, RequestKind.WRITE, command, tag)
        proposed = self.as_proposed(command)
        lingers = isinstance(command, Complete | CompleteBatch)  # A busy node may hold these back.

        async def operation(replica: Replica) -> Any:
            return await replica.propose_nowait(proposed, may_linger=lingers)

        return await self._execute(attempt, node, operation)

    def as_proposed(self, command: Command[Any]) -> Command[Any]:
        """The form in which *command* is sent. It must have the same effect."""
        return command

    async def write_until_known(
        self, make: Callable[[str], Command[Any]], *, node: SimulatedNode | None = None
    ) -> Attempt:
        """Propose a command until an attempt is acknowledged, at most REPEATS_MAX times.

        Each attempt has a new tag. The first attempt goes to *node*, if given. Later attempts go to
        random nodes.
        """
        for _ in range(REPEATS_MAX):
            attempt = await self.write(make, node=node)
            node = None
            if attempt.outcome is Outcome.OK:
                break
            await self.rest(0.2)
        return attempt

    async def propose(self, command: Command[Any]) -> Attempt:
        """Like `write_until_known`, for a command that does not contain the attempt's tag."""
        return await self.write_until_known(lambda _tag: command)

    async def read(self, query: Query[Any], *, kind: RequestKind = RequestKind.READ) -> Attempt:
        """Send a query to a random node."""
        min_index = self.seen_index if kind is RequestKind.STALE else 0
        node = self.pick()
        attempt = self._begin(node, kind, query, "")
        attempt.min_index = min_index
        consistency = Consistency.LINEARIZABLE if kind is RequestKind.READ else Consistency.STALE

        async def operation(replica: Replica) -> Any:
            result = await replica.read(query, consistency=consistency, min_index=min_index)
            blocks = replica.machine.state.of(Archive).blocks
            # Only now can the checks learn whether the node had lost a part of its archive.
            if query.skips_lost_bodies:
                attempt.may_skip_tasks = bool(blocks and replica.reads.lost())
            return result

        return await self._execute(attempt, node, operation)

    def _begin(self, node: SimulatedNode, kind: RequestKind, request: Any, tag: str) -> Attempt:
        attempt = Attempt(self.name, kind, node.name, request, tag, self.world.now)
        self.history.attempts.append(attempt)
        return attempt

    def _sending_seconds(self, attempt: Attempt) -> float:
        """Queue a command on the client's narrow link, and return how long it takes to leave."""
        rate, now = self.plan.client_bytes_per_second, self.world.now
        if not rate or not isinstance(attempt.request, Command):
            return 0.0
        self._sent_at = max(self._sent_at, now) + len(pack_command(attempt.request)) / rate
        return self._sent_at - now

    async def _execute(
        self, attempt: Attempt, node: SimulatedNode, operation: Operation
    ) -> Attempt:
        try:
            value = await self.ask(node, operation, sending_seconds=self._sending_seconds(attempt))
        except (NotCommitted, NotCaughtUp, NotServed):
            attempt.outcome = Outcome.FAIL
        except BodyUnavailable as error:
            attempt.outcome, attempt.lacks_bodies = Outcome.FAIL, bool(error.bodies)
        except Exception:  # noqa: BLE001 - after other errors, the outcome is unknown.
            attempt.outcome = Outcome.INFO
        else:
            attempt.outcome = Outcome.OK
            attempt.index, attempt.term = value.index, value.term
            attempt.value = value.reply if attempt.kind is RequestKind.WRITE else value.value
            if isinstance(attempt.value, TaskPage | DeadPage):
                attempt.lacks_bodies = any(task.has_lost_bodies for task in attempt.value.tasks)
            self.seen_index = max(self.seen_index, value.index)
        attempt.returned = self.world.now
        self.world.record(attempt.outcome.encode(), b"%d" % attempt.index)
        return attempt


class Submitter(Client):
    """Submits tasks, up to `burst` at a time, and sometimes reads their state."""

    _tasks = 0

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self._keys: list[Idempotency] = []  # The idempotency keys used so far.
        # The latest tasks, kept so that some of them can be submitted again.
        self._submitted: list[NewTask] = []

    async def run(self) -> None:
        for number in range(self.plan.late_killers):
            await self.rest(self.plan.pause_seconds)
            killer = NewTask.of(f"{self.name}-late{number}", LONG_DEADLY, b"", "text/plain")
            await self._send((killer,))
        while True:
            await self.rest(self.plan.pause_seconds)
            count = self.rng.randint(1, self.plan.burst)
            await asyncio.gather(*[self._submit() for _ in range(count)])

    async def _submit(self) -> None:
        tasks = tuple(self._new_task() for _ in range(self.rng.choice((1, 1, 1, 5))))
        if self._submitted and self.rng.random() < REPEATED_SHARE:
            tasks = (self.rng.choice(self._submitted),)
        self._submitted = [*self._submitted, *tasks][-REPEATS_FROM_MAX:]
        await self._send(tasks)

    async def _send(self, tasks: tuple[NewTask, ...]) -> None:
        await self.write_until_known(
            lambda tag: Submit(tuple(self._tagged(task, tag) for task in tasks))
        )
        if self.rng.random() < 0.1:
            await self.read(GetTask(tasks[0].id), kind=self.rng.choice(READ_KINDS))

    def _tagged(self, task: NewTask, tag: str) -> NewTask:
        origin = tag if self.plan.chosen_retries else None
        extras = (task.extras or NO_EXTRAS)._replace(submitted_by=tag, origin=origin)
        return task._replace(extras=extras)

    def _new_task(self) -> NewTask:
        self._tasks += 1
        rng = self.rng
        mark = MARK.encode() if self.plan.body_bytes and self._tasks % 2 else b""
        has_large_bodies = bool(self.plan.body_bytes)
        left_out_masks = (0, ALL_LEFT_OUT, ALL_LEFT_OUT - 1)  # No option, all, all but the first.
        return NewTask.of(
            f"{self.name}-{self._tasks}",
            self._new_type(),
            rng.randbytes(rng.randint(0, self.plan.payload_bytes)) + mark,
            "application/octet-stream",
            queue=rng.choice(QUEUES),
            priority=rng.randint(0, 9),
            delay_ms=rng.choice((0, 0, 0, 500, 3_000)),
            policy=Policy(
                max_attempts=rng.choice((1, 3)),
                backoff=Backoff(initial_ms=200),
                timeout_ms=rng.choice((None, 2_000)),
                ttl_ms=rng.choice((None, None, 4_000)),
                retention_ms=rng.choice(RETENTIONS_MS) if has_large_bodies else RETENTIONS_MS[0],
            ),
            idempotency=self._new_key() if rng.random() < KEYED_SHARE else None,
            left_out=rng.choice(left_out_masks),
            **(self._flow_control() if self.plan.limiters else {}),
        )

    def _new_type(self) -> str:
        if self.plan.deadly and self.rng.random() < self.plan.deadly:
            return DEADLY
        return self.rng.choice(TYPES)

    def _flow_control(self) -> dict[str, Any]:
        """Return random flow control options for a task. Often only one is chosen."""
        rng = self.rng
        if self.plan.is_crowded and rng.random() < 0.7:
            return {"limits": (*rng.choice(DEMANDS[1:]), (f"host{rng.randrange(20)}", 1))}
        if rng.random() < 0.3:
            return {"limits": rng.choice(DEMANDS[1:3])}
        if rng.random() < 0.4:
            return {"tenant": rng.choice(TENANTS)}
        among = rng.choice((None, None, *UniqueAmong))
        return {
            "tenant": rng.choice(TENANTS),
            "key": rng.choice((None, "a", "b")),
            "holds_key": rng.random() < 0.1,
            "limits": rng.choice(DEMANDS),
            "unique": among and Unique(bytes([rng.randint(1, 3)]), among, 500),
        }

    def _new_key(self) -> Idempotency:
        """Return a new idempotency key, or reuse one.

        A reused key sometimes comes with a different body, which is an error.
        """
        rng = self.rng
        if self._keys and rng.random() < 0.4:
            used = rng.choice(self._keys)
            return used._replace(body=b"another") if rng.random() < 0.1 else used
        fresh = Idempotency(f"{self.name}/{self._tasks}", b"body %d" % self._tasks)
        self._keys.append(fresh)
        return fresh


class Reader(Client):
    """A client that keeps asking random nodes for the task counts."""

    async def run(self) -> None:
        while True:
            await self.rest(self.plan.pause_seconds)
            await self.read(GetCounts(), kind=self.rng.choice(READ_KINDS))


def tag_of(command: Command[Any]) -> str | None:
    """Return the string that identifies the client attempt that sent *command*, or None."""
    match command:
        case Submit((NewTask(spec=TaskSpec(is_large=True)), *_)) | Complete(uploaded_by=str()):
            return None  # Here the fields that usually hold the tag identify an upload.
        case Submit((NewTask(extras=Extras(submitted_by=tag)), *_)):
            return tag
        case Register():
            return command.name
        case Complete():
            return label_of(command.result).decode().rstrip()
        case Fail():
            return label_of(command.error.encode()).decode().rpartition("\n")[2]
        case _:
            return None
