"""State machines with many workers, tags, queues, tenants or limits, for `scaling.py`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import count, islice
from random import Random
from typing import Any, NamedTuple

from benchmarks.machine_parts.driver import PAYLOAD_BYTES, Driver, in_batches
from quorate.base.values.new_task import NewTask
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.flow_control.commands import SetLimit, SetQueue
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.records.settings import LimitSettings, QueueSettings, Rate
from quorate.cluster.state_machine.scheduling.commands import Offer, Register
from quorate.cluster.state_machine.tasks.commands import Submit

ROUND_NS = 50_000_000
IN_FLIGHT = 20  # How many tasks are unfinished if there is no backlog.
FEW_WORKERS = 30

Fields = dict[str, Any]


class Case(NamedTuple):
    """A use of the scheduler. Its functions get the size, after the number of a task or worker."""

    size: int
    workers: Callable[[int], list[Fields]] = lambda _size: [{}] * FEW_WORKERS
    task: Callable[[int, int], Fields] = lambda _number, _size: {}
    settings: Callable[[int], Iterable[Command[Any]]] = lambda _size: ()
    has_backlog: bool = False
    is_read: bool = False  # Whether each new task is read, as by a client that waits for it.
    is_uneven: bool = False  # Whether tasks end in a random order.


class Fleet(Driver):
    """Submits a task for each one that it completes."""

    def __init__(self, case: Case, size: int) -> None:
        super().__init__()
        self._submissions = _submissions(case, size)
        self._is_read = case.is_read
        self._dice = Random(0) if case.is_uneven else None
        workers = case.workers(size)
        self._do_all(case.settings(size))
        # The first task for a queue or tag finds its workers. That is not a cost of every task.
        self._do_all(islice(self._submissions, size + len(workers) + 200))
        for number, fields in enumerate(workers):
            name = f"worker{number}"
            usual = {"queues": ("default",), "types": (), "tags": (), "node": f"node{number % 3}"}
            register = Register(name, name, slots=1, **(usual | fields))
            self.do(register, Offer(name, 1, 1, is_standing=True))
        if not case.has_backlog:
            while self.complete():
                pass
            self._do_all(islice(self._submissions, IN_FLIGHT))

    def task_us(self) -> float:
        """Run a round. Return the time to decode, apply and hash the commands of a task."""
        self.taken_ns.clear()
        tasks = 0
        while (taken_ns := self.taken_ns.total() - self.taken_ns["tidy"]) < ROUND_NS or not tasks:
            tasks += self.turn()
        return taken_ns / tasks / 1_000

    def turn(self) -> int:
        """Complete running tasks and submit as many new ones. Return their number."""
        if self._dice is not None:
            self._dice.shuffle(self._leased)
        completed = self.complete() if self._dice is None else self.complete(3)
        submissions = list(islice(self._submissions, completed))
        self.do(*submissions)
        for each in submissions if self._is_read else ():
            self.timed("read", partial(self.machine.answer, GetTask(each.tasks[0].id)))
        return completed

    def free(self) -> None:
        """Free the state's memory."""
        for _ in self.machine.become(StateMachine()):
            pass

    def _do_all(self, commands: Iterable[Command[Any]]) -> None:
        for batch in in_batches(iter(commands)):
            self.do(*batch)


def _submissions(case: Case, size: int) -> Iterator[Submit]:
    usual: Fields = {"type": "benchmark", "payload": bytes(PAYLOAD_BYTES), "content_type": "json"}
    for number in count():
        yield Submit((NewTask.of(f"task{number}", **(usual | case.task(number, size))),))


def _own_tags(size: int) -> list[Fields]:
    return [{"tags": (f"tag{number}",)} for number in range(size)]


def _own_queues(size: int) -> list[Fields]:
    return [{"queues": ("default", f"queue{number}")} for number in range(size)]


def _all_queues(size: int) -> list[Fields]:
    return [{"queues": tuple(f"queue{number}" for number in range(size))}] * FEW_WORKERS


def _for_tag(number: int, size: int) -> Fields:
    return {"requires": (f"tag{number % size}",)}


def _for_queue(number: int, size: int) -> Fields:
    return {"queue": f"queue{number % size}"}


def _for_tenant(number: int, size: int) -> Fields:
    return {"tenant": f"tenant{number % size}"}


def _for_host(number: int, size: int, units: int = 1) -> Fields:
    return {"limits": ((f"host{number % (size - 1)}", 1), ("shared", units))}


def _hosts(shared: LimitSettings, host: LimitSettings, *more: Command[Any]) -> Case:
    def settings(size: int) -> list[Command[Any]]:
        hosts = [SetLimit(f"host{number}", host) for number in range(size - 1)]
        return [SetLimit("shared", shared), *hosts, *more]

    return Case(1_000, task=_for_host, settings=settings, has_backlog=True)


def _both(key: str, case: Case) -> dict[str, Case]:
    return {f"{key}_idle": case, f"{key}_backlog": case._replace(has_backlog=True)}


def _of_tenants(case: Case, queue: QueueSettings | None = None) -> Case:
    """Each of five tenants has tasks for each tag, queue or host."""
    more = [] if queue is None else [SetQueue("default", queue)]
    return case._replace(
        task=lambda number, size: case.task(number, size) | _for_tenant(number + number // size, 5),
        settings=lambda size: [*case.settings(size), *more],
    )


_ONE, _TEN = LimitSettings(concurrency=1), LimitSettings(concurrency=10)
_QUEUE_OF_TEN = SetQueue("default", QueueSettings(max_concurrency=10))
_TWO_EACH, _THREE_EACH = QueueSettings(tenant_concurrency=2), QueueSettings(tenant_concurrency=3)
_HOSTS = _hosts(_TEN, _ONE)
_TAGS = Case(50, _own_tags, _for_tag, has_backlog=True)
_SHARING_TAGS = _TAGS._replace(
    task=lambda number, size: _for_tag(number, size) | {"limits": (("shared", 1),)},
    settings=lambda _: [SetLimit("shared", _TEN)],
)
_QUEUES = Case(6, _all_queues, _for_queue)  # A worker serves at most 64 queues.

CASES = {
    **_both("workers", Case(200, lambda size: [{"code_version": f"v{n}"} for n in range(size)])),
    **_both("own_tags", Case(200, _own_tags)),
    **_both("required_tags", Case(200, _own_tags, _for_tag)),
    **_both("own_queues", Case(200, _own_queues, lambda n, s: _for_queue(n, s) if n % 3 else {})),
    **_both("own_tags_tenants", Case(200, _own_tags, lambda number, _: _for_tenant(number, 5))),
    "own_tags_read": Case(200, _own_tags, has_backlog=True, is_read=True),
    "own_tags_queue_limit": Case(200, _own_tags, settings=lambda _: [_QUEUE_OF_TEN]),
    **_both("served_queues", _QUEUES),
    **_both(
        "weighted_queues",
        _QUEUES._replace(settings=lambda _: [SetQueue("queue0", QueueSettings(weight=3))]),
    ),
    "tenants": Case(
        1_000,
        task=_for_tenant,
        settings=lambda _: [SetQueue("default", QueueSettings(tenant_concurrency=1))],
        has_backlog=True,
    ),
    "hosts": _hosts(_ONE, _ONE),
    "hosts_rates": _hosts(
        LimitSettings(rate=Rate(500, 1_000, 10)), LimitSettings(rate=Rate(1, 1_000))
    ),
    "hosts_queue_limit": _hosts(LimitSettings(concurrency=100), _ONE, _QUEUE_OF_TEN),
    "hosts_large_tasks": _HOSTS._replace(
        task=lambda n, s: _for_host(n, s, 1 if n % 7 else 3), is_read=True
    ),
    "hosts_of_tenants": _HOSTS._replace(
        size=100, task=lambda n, s: _for_host(n, s) | _for_tenant(n, 5)
    ),
    "hosts_tenant_limit": _of_tenants(_HOSTS._replace(size=100), _TWO_EACH),
    "hosts_uneven_tenants": _of_tenants(_HOSTS._replace(size=100, is_uneven=True), _THREE_EACH),
    "required_tags_shared_limit": _SHARING_TAGS,
    "required_tags_weights": _SHARING_TAGS._replace(
        settings=lambda _: [SetLimit("shared", _TEN), SetQueue("other", QueueSettings(weight=3))]
    ),
    "required_tags_queue_limit": _TAGS._replace(settings=lambda _: [_QUEUE_OF_TEN]),
    "tags_of_tenants": _of_tenants(_TAGS),
    "tags_of_tenants_shared_limit": _of_tenants(_SHARING_TAGS),
    "tags_of_tenants_queue_limit": _of_tenants(_TAGS, _QUEUE_OF_TEN.settings),
    "tags_of_tenants_tenant_limit": _of_tenants(_TAGS, _TWO_EACH),
    "own_queues_shared_rate": Case(
        50,
        _own_queues,
        lambda number, size: _for_queue(number, size) | {"limits": (("shared", 1),)},
        lambda _: [SetLimit("shared", LimitSettings(rate=Rate(500, 1_000, 10)))],
        has_backlog=True,
    ),
    "own_tags_served_queues": _QUEUES._replace(
        workers=lambda size: [_all_queues(size)[0] | each for each in _own_tags(200)],
    ),
}
# In these, a freed unit still concerns every tag or queue: see docs/reference/flow-control.md.
# The scheduler also looks at each queue, tenant or limit if tasks wait for two limits that are
# alternately full, if units are saved for many tenants or beside many sets of limits, if a tenant
# has many types or sets of limits, and if a batch is filled from many of those.
GROWING_CASES = {
    "growing_queues_of_tenants": _of_tenants(
        CASES["own_queues_shared_rate"]._replace(settings=_SHARING_TAGS.settings)
    ),
    "growing_two_limits": _of_tenants(_SHARING_TAGS._replace(is_uneven=True), _THREE_EACH),
}
