"""Write the data directory of a node that has a day's history of a medium company.

    python -m benchmarks.untidy_history DIRECTORY
    quorate node --id node1 --cluster node1=127.0.0.1:6000 --data DIRECTORY

The tasks have 300 types and 400 tenants, and end in another order than they were submitted. One in
ten has data of over 512 bytes, and one in ten is a dead letter. Their errors have the forms that
requests, httpx, psycopg, smtplib and others use. Three incidents are hidden among them.

The real state machine runs all tasks, on a clock that reaches the present at the end.
"""

from __future__ import annotations

import argparse
import gc
from collections.abc import Callable, Sequence
from itertools import accumulate
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import msgspec

from benchmarks.machine_parts.driver import LEASE_MS
from quorate.base.values.constants import SLOTS_MAX
from quorate.base.values.new_task import NewTask, Policy
from quorate.base.values.payloads import JSON, MSGPACK
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.raft.membership import Configuration, Stage
from quorate.cluster.snapshots.file import SnapshotPoint
from quorate.cluster.snapshots.restore import Backup, restore
from quorate.cluster.state_machine.commands import Command, RaiseVersion, Tick
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.scheduling.commands import BeginTerm, Leave, Offer, Register
from quorate.cluster.state_machine.tasks.commands import Complete, Fail, Submit
from quorate.protocol.wire.ids import new_id, uuid7, wall_ms

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS
BATCH = 100
TASKS_AN_ORDER = 3
POLICY = Policy(retention_ms=7 * DAY_MS)

QUEUES = (
    "billing",
    "mail",
    "shipping",
    "search",
    "reports",
    "crm",
    "media",
    "stock",
    "tax",
    "auth",
)
_VERBS = ("process", "send", "sync", "check", "export", "update")
_NOUNS = ("order", "invoice", "customer", "refund", "label")
TYPES = [f"{queue}.{verb}_{noun}" for noun in _NOUNS for verb in _VERBS for queue in QUEUES]
TENANTS = [f"shop-{number}" for number in range(1, 401)]
_WORDS = ("amber", "birch", "cedar", "dune", "elm", "fern", "grove", "heath", "iris", "juniper")

BANK = "ApiError: the bank answered HTTP {status} for payment pay_{hex}"
_ANYWHERE = (
    (
        "OperationalError: connection to server at \"10.0.{small}.7\", port 5432 failed: "
        "Connection refused"
    ),
    "DeadlockDetected: deadlock detected\nDETAIL:  Process {id} waits for ShareLock",
    (
        "UniqueViolation: duplicate key value violates unique constraint \"{queue}_ref_key\"\n"
        "DETAIL:  Key (ref)=({id}) already exists."
    ),
    "DoesNotExist: Order matching query does not exist.",
    "KeyError: '{field}'",
    "AttributeError: 'NoneType' object has no attribute '{field}'",
    "ValueError: invalid literal for int() with base 10: '{name}'",
    "ValidationError: 1 validation error for Order\n{field}\n  Field required",
    (
        "ReadTimeout: HTTPSConnectionPool(host='{queue}.example.com', port=443): Read timed "
        "out. (read timeout=10)"
    ),
    (
        "ConnectionError: HTTPSConnectionPool(host='{queue}.example.com', port=443): Max "
        "retries exceeded with url: /v1/customers/{name} (Caused by "
        "NewConnectionError('<urllib3.connection.HTTPSConnection object at 0x7f{hex}>: Failed"
        " to establish a new connection: [Errno 111] Connection refused'))"
    ),
    (
        "HTTPError: 404 Client Error: Not Found for url: "
        "https://{queue}.example.com/v1/customers/{name}"
    ),
    (
        "HTTPStatusError: Client error '429 Too Many Requests' for url "
        "'https://{queue}.example.com/{id}'"
    ),
    (
        "ClientError: An error occurred (NoSuchKey) when calling the GetObject operation: The"
        " specified key does not exist."
    ),
    "FileNotFoundError: [Errno 2] No such file or directory: '/srv/files/{hex}.pdf'",
    "timeout",
)  # fmt: skip
_OF_QUEUES = {
    "billing": (BANK,),
    "mail": (
        "SMTPRecipientsRefused: {{'{name}@example.org': (550, b'5.1.1 User unknown')}}",
        "MailError: could not deliver to {name}@example.org",
    ),
}
_FIELDS = ("email", "address", "total", "currency")
_FRAME = (
    '  File "/srv/app/{queue}/tasks.py", line {small}, in run\n    return handle(order, tenant)\n'
)


class Incident(NamedTuple):
    """All matching tasks that run within these hours of the day fail."""

    hours: tuple[float, float]
    type_prefix: str
    tenants: Sequence[str]
    error: str


INCIDENTS = (
    Incident((17, 18.5), "billing.", TENANTS, BANK.replace("{status}", "503")),
    Incident((21, 25), "shipping.process_order", TENANTS, "KeyError: 'postal_code'"),
    Incident(
        (12, 25),
        "crm.",
        ("shop-2", "shop-7"),
        "HTTPStatusError: Client error '401 Unauthorized' for url 'https://crm.example.com/{id}'",
    ),
)
_USUAL_FAILURES = 0.078  # With the incidents, one task in ten fails.

# How long a task waits, given how much of the day is left.
ORDERS: dict[str, Callable[[Random, int], float]] = {
    "ordered": lambda _dice, _left_ms: 0,
    "untidy": lambda dice, left_ms: (
        dice.random() * min(left_ms, dice.choices((0, HOUR_MS / 2, 6 * HOUR_MS), (70, 25, 5))[0])
    ),
    "shuffled": lambda dice, left_ms: dice.random() * left_ms,
}


class Day:
    """Submits and runs the tasks. Task number n, from 0 on, is about the order n % `orders`."""

    def __init__(self, count: int, order: str) -> None:
        self.machine = StateMachine()
        self.orders = count // TASKS_AN_ORDER
        self._count, self._delay = count, ORDERS[order]
        self._dice, self._start_ms, self._now_ms = Random(1), wall_ms() - DAY_MS, 0
        # A few types and tenants have most of the tasks.
        self._weights = list(accumulate(1 / rank for rank in range(1, len(TENANTS) + 1)))
        self._type_weights = self._weights[: len(TYPES)]

    def run(self) -> None:
        """Go through the whole day."""
        worker = new_id()
        self._apply([BeginTerm("node1", LEASE_MS, LEASE_MS), RaiseVersion(NEWEST_VERSION)])
        self._apply([Register(worker, "worker", QUEUES, (), (), SLOTS_MAX, "node1")])
        self._apply([Offer(worker, 1, SLOTS_MAX, is_standing=True)])
        for first in range(0, self._count, BATCH):
            self._now_ms = DAY_MS * first // self._count
            self._apply([Submit(tuple(map(self._task, range(first, first + BATCH))))])
        self._now_ms = DAY_MS
        self._apply([Tick()])
        self._apply([Leave(worker)])

    def _apply(self, commands: list[Command[Any]]) -> None:
        """Apply *commands*, and run all tasks that are due."""
        machine, now_ms = self.machine, self._start_ms + self._now_ms
        while commands or (machine.next_deadline().wall_ms or now_ms + 1) <= now_ms:
            applied = machine.apply_entry(
                commands,
                index=machine.applied_index + 1,
                term=1,
                cluster_time_ms=self._now_ms,
                wall_time_ms=now_ms,
            )
            leased = [each for each in applied.events if each.kind == "leased"]
            commands = [self._end(each.task_id or "", each.lease_token or 0) for each in leased]

    def _task(self, number: int) -> NewTask:
        dice = self._dice
        (type_,) = dice.choices(TYPES, cum_weights=self._type_weights)
        data: dict[str, Any] = {
            "order_id": number % self.orders,
            "email": f"{self._name()}@example.org",
            "amount": dice.randrange(100, 90_000) / 100,
        }
        if dice.random() < 0.1:
            data["items"] = [
                {"sku": dice.randrange(10**6), "title": f"Shelf of {self._name()}", "count": 1}
                for _ in range(dice.randrange(12, 40))
            ]
        is_json = dice.random() < 0.2  # From programs that use HTTP.
        return NewTask.of(
            uuid7(self._start_ms + self._now_ms, number << 40 | dice.getrandbits(40)),
            type_,
            (msgspec.json.encode if is_json else msgspec.msgpack.encode)(data),
            JSON if is_json else MSGPACK,
            queue=type_.partition(".")[0],
            tenant=dice.choices(TENANTS, cum_weights=self._weights)[0],
            delay_ms=int(self._delay(dice, DAY_MS - self._now_ms)),
            policy=POLICY,
        )

    def _end(self, task_id: str, token: int) -> Command[Any]:
        dice, task = self._dice, self.machine.state.task(task_id)
        assert task is not None
        form = self._error_of(task.spec.type, task.spec.queue, task.spec.tenant)
        if form is None:
            result = None if dice.random() < 0.5 else {"reference": f"{dice.getrandbits(40):x}"}
            return Complete(task_id, token, msgspec.msgpack.encode(result), MSGPACK)
        values = {
            "queue": task.spec.queue, "status": 402, "name": self._name(),
            "field": dice.choice(_FIELDS), "id": dice.randrange(10**6),
            "small": dice.randrange(256), "hex": f"0{dice.getrandbits(36):09x}",
        }  # fmt: skip
        error = form.format(**values)
        traceback = f"Traceback (most recent call last):\n{_FRAME.format(**values) * 6}{error}"
        raised = msgspec.msgpack.encode({"type": error.partition(":")[0], "traceback": traceback})
        return Fail(task_id, token, error, retry=False, exception=raised)

    def _error_of(self, type_: str, queue: str, tenant: str | None) -> str | None:
        for (begin, end), prefix, tenants, error in INCIDENTS:
            if (
                begin <= self._now_ms / HOUR_MS < end
                and type_.startswith(prefix)
                and tenant in tenants
            ):
                return error
        if self._dice.random() >= _USUAL_FAILURES:
            return None
        own = _OF_QUEUES.get(queue)
        return self._dice.choice(own if own and self._dice.random() < 0.6 else _ANYWHERE)

    def _name(self) -> str:
        return ".".join(self._dice.choices(_WORDS, k=4))


def write(data: Path, tasks: int, order: str) -> None:
    """Write the directory. This needs about 1.5 KB of memory for each task."""
    gc.disable()
    day = Day(tasks, order)
    day.run()
    day.machine.state.bodies.is_offline = True  # So that the snapshot carries every body.
    place = SnapshotPoint(day.machine.applied_index, 1, Configuration(Stage.UNFORMED, "", ()))
    restore(Backup(day.machine, place), data, cluster_id=new_id(), wall_ms=wall_ms())


def main() -> None:
    """Write the directory that the command line names."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("data", type=Path, metavar="DIRECTORY")
    parser.add_argument("--tasks", type=int, default=1_000_000, help="default: %(default)s")
    parser.add_argument("--order", choices=ORDERS, default="untidy", help="default: %(default)s")
    write(**vars(parser.parse_args()))


if __name__ == "__main__":
    main()
