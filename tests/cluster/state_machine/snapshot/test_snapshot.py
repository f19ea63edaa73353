"""Snapshots restore the whole state, and invalid ones are refused. See also `test_replay.py`."""

from dataclasses import fields

import pytest

from quorate.base.values.new_task import (
    Backoff,
    Batching,
    Extras,
    Idempotency,
    Policy,
    TaskSpec,
)
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine import event_history, timers
from quorate.cluster.state_machine.commands import Tick
from quorate.cluster.state_machine.event_history import Ring
from quorate.cluster.state_machine.idempotency.records import Keys
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import TaskStatus, WorkerStatus
from quorate.cluster.state_machine.operations.commands import ActOnTasks, PurgeQueue, RetryDead
from quorate.cluster.state_machine.operations.records import OperationKind, Operations
from quorate.cluster.state_machine.parts import BYTES_MAX, RECORDS_MAX
from quorate.cluster.state_machine.records.dead_letters import DeadLetters
from quorate.cluster.state_machine.records.items import Item
from quorate.cluster.state_machine.records.keys import KeyLine
from quorate.cluster.state_machine.records.limit_registry import FlowControl, Limit
from quorate.cluster.state_machine.records.limiters import Limiter, Waiter
from quorate.cluster.state_machine.records.queues import Queue, Queues
from quorate.cluster.state_machine.records.ready.partitions import Ready
from quorate.cluster.state_machine.records.ready.sub_queues import (
    LimitedSubQueue,
    QueuePartition,
    SubQueue,
    TaskList,
)
from quorate.cluster.state_machine.records.ready.worker_groups import (
    WorkerGroup,
    WorkerGroups,
    WorkerNode,
)
from quorate.cluster.state_machine.records.steps import Steps
from quorate.cluster.state_machine.records.streams import Stream
from quorate.cluster.state_machine.records.tables import Tables, Tally
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.records.tasks import AsideReason, EntryStamp, Task, TaskRun
from quorate.cluster.state_machine.records.turns import QueueTurns, Tenant, Tenants
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.schedules.part import COUNTS
from quorate.cluster.state_machine.schedules.records import Schedules
from quorate.cluster.state_machine.scheduling.commands import Leave, PauseQueue
from quorate.cluster.state_machine.snapshot.reader import UnknownVersion
from quorate.cluster.state_machine.snapshot.writer import dump
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks.commands import Cancel
from quorate.cluster.state_machine.unique.records import UniqueTasks
from quorate.cluster.state_machine.workflows.records import Workflows
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.copying import NUMBERS, TALLY, copy_of, load, msgpacked
from tests.cluster.state_machine.forms import sources_only

SPEC = TaskSpec(
    "t", "json", "q", 9, Policy(1, Backoff(2, 3, 4, 5), 6, 7, 4), ("gpu",), "s",
    3, "url", (("k", "v"),), ("default", 4, (), (), ()),
)  # fmt: skip


@sources_only
def test_every_part_of_the_state_is_dumped_or_follows_from_what_is():
    """Add a new attribute to the snapshot, or to this list if the reader derives it."""
    assert set(State.__slots__) == {
        "bodies", "search_cache", "_loaded", "_reader",  # These are not replicated.
        *NUMBERS,
        "tables", "has_opened_tables",
        "sessions", "lost", "ready", "groups", "timeouts", "timers", "dated", "ring",
        "parts", "records", "of", "_hooks",
        "specs", "flow", "disk", "protected",
        "actor", "events", "units_left",  # These belong to the entry that is being applied.
        "last_task", "last_schedule",
    }  # fmt: skip
    assert set(Ring.__slots__) == {"dropped", "_events", "bytes_used", "_first", "_texts"}
    assert set(Tables.__slots__) == {
        "listing", "roster", "tally", "tasks", "workers", "queues", "dead", "ended",
        "durations",
    }  # fmt: skip
    assert set(Tally.__slots__) == set(TALLY)
    assert set(WorkerGroups.__slots__) == {
        "fresh", "by_profile", "by_queue", "nodes", "of_worker", "reporting", "reserved",
        "yielded", "suspects_of", "teams", "blocked_slots",
    }  # fmt: skip
    assert set(Schedules.__slots__) == {
        *COUNTS,
        "by_key", "_listing", "timers", "unplanned", "open_tasks", "paused", "overruns",
    }  # fmt: skip
    assert set(WorkerNode.__slots__) == {"groups", "id", "is_suspended"}
    assert set(WorkerGroup.__slots__) == {
        "available", "partitions", "members", "node", "profile", "tags",
        "types", "pool_key", "barred",
    }  # fmt: skip
    assert set(Ready.__slots__) == {
        "partitions", "by_queue", "flow", "version", "started", "suspects", "gathering", "aside",
    }  # fmt: skip
    assert set(QueuePartition.__slots__) == {
        "bundles", "outdated", "pools",
        "count", "groups", "in_order", "is_paused", "key", "limited", "sub_queues", "suspects",
        "is_main", "is_urgent", "started_priority",
    }  # fmt: skip
    assert set(Waiter.__slots__) == {"closed_limiters", "limiters", "line_key", "line_queue"}
    assert set(TaskList.__slots__) == {
        "queue", "order", "turn", "tasks", "tenant", "sort_key",
        "is_yielding",  # It is false between scheduler passes.
    }  # fmt: skip
    assert set(SubQueue.__slots__) == {"partition", "type"}
    assert set(LimitedSubQueue.__slots__) == {
        "bundle", "closed", "grouped", "in_order", "lanes", "limits", "listed_in",
    }  # fmt: skip
    assert set(Limiter.__slots__) == {
        "last_sort_key", "line_gaps", "line_until", "sorted_lines", "tenant_lines",
        "_function_interval", "_interval", "_slack",
        "concurrency", "free_from", "key", "rate", "siblings",
        "blocked_waiters", "largest", "tenant", "timer", "used", "waiters", "unsorted",
        "paused_until_ms",  # A copy of the limit's pause.
    }  # fmt: skip
    assert set(Limit.__slots__) == {"limiters", "name", "settings", "owners", "pauses"}
    assert set(FlowControl.__slots__) == {
        "by_key", "listing", "now_ms", "opening", "postponed", "sub_queues", "timers", "version",
        "overruns",
        "pauses",  # An index of the limits' pauses.
        "missing",  # It follows from the version.
    }  # fmt: skip
    assert set(Tenants.__slots__) == {"_order", "by_name", "clock", "starts", "weights"}
    assert set(Tenant.__slots__) == {"lists", "rank", "ranked", "served", "since"}
    assert set(QueueTurns.__slots__) == {"clock", "round_robin", "weighted"}
    assert set(KeyLine.__slots__) == {"owner", "waiting"}
    assert set(UniqueTasks.__slots__) == {"expiring", "recent", "unfinished"}
    assert set(Queues.__slots__) == {"_listing", "by_name", "paused", "turns", "with_settings"}
    assert set(Queue.__slots__) == {
        "by_status", "limiter", "is_paused", "keys", "name", "pending", "served", "settings",
        "size", "tenant_limiters", "tenant_weights", "tenants", "turns", "riders",
        "overruns", "overrun_keys", "overrun_tasks", "owners", "workflows_waiting", "held_keys",
    }  # fmt: skip
    assert set(Workflows.__slots__) == {
        "cancellations", "revivals", "dated", "dependants", "endings", "newest", "shared", "sleeps",
        "backoffs",  # It follows from the steps, like `sleeps`.
        "replaced",  # It is empty between log entries.
    }  # fmt: skip
    assert set(DeadLetters.__slots__) == {"_counts", "_tasks"}
    assert set(Operations.__slots__) == {"erase_before", "finished", "open"}
    assert set(Keys.__slots__) == {"_by_slot", "_later", "expired_ms", "in_order", "retention_ms"}


@sources_only
def test_every_field_of_a_task_is_kept():
    run = TaskRun(**{field.name: field.name for field in fields(TaskRun)})
    run.finished_at_ms = 8
    run.exceptions = ((1, 7, b"exception", "v1"),)
    run.output, run.logs = Stream(7), Stream(6)
    run.steps = Steps(3)
    run.item = Item(*Item._fields)
    run.aside = AsideReason("tail", (4,), 5)
    run.timeout = None  # The task is no longer running.
    run.timeline = (9, 1, 1, 0, "leased", "worker_id", 7, 1, "error")
    task = Task(**{field.name: field.name for field in fields(Task)})
    task.status = TaskStatus.COMPLETED
    task.extras = Extras((("k", "v"),), "00-1", "me")
    task.created = EntryStamp(1, 2, 3, 4, tasks=1)
    task.number = 5
    task.payload, run.progress, run.result = b"payload", b"progress", b"result"
    task.run = run
    task.timer = None  # The task is kept.
    machine = StateMachine()
    machine.state.machine_version = NEWEST_VERSION
    task.spec = machine.state.open_spec(SPEC)
    tables = task.spec.tables
    tables.tasks[task.id] = task
    tables.listing.extend([task])
    tables.tally.submitted_ever = 1

    (loaded,) = load(msgpacked(dump(machine))).state.tables.listing

    assert repr(loaded) == repr(task)


@sources_only
def test_every_field_of_a_worker_is_kept():
    worker = Worker(**{field.name: field.name for field in fields(Worker)})
    worker.leases, worker.async_leases = {}, 0
    worker.status = WorkerStatus.LOST
    worker.load_key, worker.barred, worker.probes = None, (), ()
    worker.batching, worker.batches, worker.riders = {"t": Batching(3, 5, True)}, {}, 0
    machine = StateMachine()
    machine.state.machine_version = NEWEST_VERSION
    tables = machine.state.open_tables()
    tables.workers[worker.id] = worker
    tables.roster.add(worker)
    machine.state.lost[worker.number] = worker

    (loaded,) = load(msgpacked(dump(machine))).state.tables.workers.values()

    assert repr(loaded) == repr(worker)


def test_sessions_keep_their_order(driver):
    for worker_id in "abc":
        driver.register(worker_id)
    driver.heartbeat("a")

    machine = copy_of(driver.machine)

    assert [worker.id for worker in machine.state.sessions.values()] == ["b", "c", "a"]


def test_a_lost_worker_stays_lost(driver):
    driver.register("w")
    driver.after(15_000)

    machine = copy_of(driver.machine)

    assert [worker.id for worker in machine.state.lost.values()] == ["w"]


def test_a_paused_queue_stays_paused(driver):
    driver.do(PauseQueue("empty"))
    driver.do(PauseQueue("default"))
    driver.submit("a")

    driver.machine = copy_of(driver.machine)
    driver.worker()

    queues = driver.machine.state.tables.queues
    assert [(queue.name, queue.is_paused) for queue in queues] == [
        ("default", True),
        ("empty", True),
    ]
    assert driver.status("a") == "pending"


def test_an_operation_goes_on_where_it_was(driver, monkeypatch):
    monkeypatch.setattr(timers, "UNITS_MAX", 2)
    driver.submit(*"abcde")
    driver.entry(PurgeQueue("first", "default"), RetryDead("second", "default", "t"))

    driver.machine = copy_of(driver.machine)
    for _ in range(3):
        driver.do(Tick())

    operations = [(each.id, each.kind, each.done) for each in driver.machine.state.of(Operations)]
    assert operations == [("first", "purge", 5), ("second", "retry_dead", 0)]


def test_an_action_with_a_filter_goes_on_where_it_was(driver, monkeypatch):
    monkeypatch.setattr(timers, "UNITS_MAX", 2)
    driver.submit(*"abc")
    driver.submit("other", queue="other")
    wanted = TaskFilter(TaskStatus.PENDING, queue="default", meta=())
    driver.do(ActOnTasks("o", OperationKind.DELETE, wanted))

    driver.machine = copy_of(driver.machine)
    (operation,) = driver.machine.state.of(Operations)
    assert (operation.filter, operation.done) == (wanted, 2)
    driver.do(Tick())

    assert operation.done == 3
    assert driver.status("other") == "pending"


def test_a_key_still_stands_for_its_task(driver):
    driver.submit("a", idempotency=Idempotency("key", b"body"))

    driver.machine = copy_of(driver.machine)
    reply = driver.submit("b", idempotency=Idempotency("key", b"body"))

    assert [task.task_id for task in reply.tasks] == ["a"]


def fresh_of(machine):
    """References to what the scheduler will examine next. A removed item appears as None."""
    groups, ready = machine.state.groups, machine.state.ready
    sub_queues = [
        sub_queue
        for partition in ready.partitions.values()
        for sub_queue in partition.sub_queues.values()
    ]
    there = [*groups.by_profile.values(), *sub_queues]
    return [
        type(source) if any(source is each for each in there) else None for source in groups.fresh
    ]


def test_earlier_rules_store_what_a_match_left_undone(monkeypatch):
    driver = Driver(1)
    # With no work budget, the scheduler cannot finish matching tasks to workers.
    monkeypatch.setattr(timers, "UNITS_MAX", 0)
    driver.worker("w", 1)
    driver.submit("a", "b")

    assert fresh_of(copy_of(driver.machine)) == [WorkerGroup, SubQueue]


def test_under_earlier_rules_what_is_gone_still_keeps_a_match_from_being_over(monkeypatch):
    driver = Driver(1)
    monkeypatch.setattr(timers, "UNITS_MAX", 0)
    driver.worker("w", 1)
    driver.submit("a")
    driver.do(Leave("w"))
    driver.do(Cancel("a"))

    machine = copy_of(driver.machine)

    assert fresh_of(machine) == [None, None]
    assert machine.next_deadline().cluster_ms == machine.cluster_time_ms


def test_under_earlier_rules_what_is_gone_is_done_with_after_the_next_match(monkeypatch):
    driver = Driver(1)
    with monkeypatch.context() as patch:
        patch.setattr(timers, "UNITS_MAX", 0)
        driver.worker("w", 1)
        driver.do(Leave("w"))
    machine = copy_of(driver.machine)

    machine.apply_entry([Tick()], index=9, term=1, cluster_time_ms=0, wall_time_ms=0)

    assert fresh_of(machine) == []


def kinds_of(machine):
    return [kind for _, kind, *_ in dump(machine)]


def test_a_section_holds_256_records_at_most(driver):
    driver.submit(*(f"t{n}" for n in range(RECORDS_MAX + 1)))

    assert [kinds_of(driver.machine).count(kind) for kind in ("tasks", "events")] == [2, 2]
    assert len(copy_of(driver.machine).state.tables.tasks) == RECORDS_MAX + 1


THIRD = BYTES_MAX // 3 + 1
LARGE = {
    "payload": lambda task: setattr(task, "payload", bytes(THIRD)),
    "result": lambda task: setattr(task.run, "result", bytes(THIRD)),
    "progress": lambda task: setattr(task.run, "progress", bytes(THIRD)),
    "error": lambda task: setattr(task.run, "error", "x" * THIRD),
    "meta": lambda task: setattr(task, "extras", Extras(meta=(("key", "x" * THIRD),))),
}


@pytest.mark.parametrize("field", LARGE)
def test_a_section_is_cut_where_its_tasks_would_be_too_large(driver, field):
    driver.submit(*"abcde")
    for task in driver.machine.state.tables.listing:
        task.run = TaskRun()
        LARGE[field](task)

    assert kinds_of(driver.machine).count("tasks") == 3  # Batches of 2, 2 and 1.


def test_a_section_is_cut_where_its_workers_would_be_too_large(driver):
    for n in range(5):
        driver.register(f"w{n}")
    for worker in driver.machine.state.tables.workers.values():
        worker.leases = dict.fromkeys(range(THIRD // 50 + 1), "a")

    assert kinds_of(driver.machine).count("workers") == 3


def test_a_record_that_is_too_large_has_a_section_of_its_own(driver):
    meta = (("key", "x" * BYTES_MAX),)
    driver.submit("a", meta=meta)
    driver.submit("b")
    driver.submit("c")

    assert kinds_of(driver.machine).count("tasks") == 2
    assert copy_of(driver.machine).state.task("a").extras.meta == meta


@pytest.mark.slow
def test_what_many_share_is_one_in_memory(driver):
    driver.worker("worker", 2)
    for n in range(RECORDS_MAX + 1):  # More than fit into one section.
        fields = {"type": "resize", "queue": "images", "requires": ("gpu",), "max_attempts": 7}
        driver.submit(f"task{n}", submitted_by="somebody", **fields)

    tasks = load(msgpacked(dump(driver.machine))).state.tables.tasks

    first, last = tasks["task0"], tasks[f"task{RECORDS_MAX}"]
    assert first.spec is last.spec


def test_tasks_of_one_entry_share_its_moment(driver):
    driver.submit(*(f"t{n}" for n in range(RECORDS_MAX + 1)))  # More than fit into one section.
    driver.submit("later")

    tasks = load(msgpacked(dump(driver.machine))).state.tables.tasks

    assert tasks["t0"].created is tasks[f"t{RECORDS_MAX}"].created
    assert tasks["t0"].created != tasks["later"].created


def test_a_worker_and_its_tasks_share_their_ids(driver):
    driver.worker("worker", 1)
    driver.submit("task")

    tables = load(msgpacked(dump(driver.machine))).state.tables

    (task,) = tables.tasks.values()
    (worker,) = tables.workers.values()
    assert task.run.worker_id is worker.id
    assert worker.leases[1] is task.id


def test_fields_that_an_older_program_did_not_dump_have_their_defaults():
    driver = Driver(1)
    driver.submit("a", ttl_ms=5)
    sections = list(dump(driver.machine))
    assert sections[2][1] == "tasks"
    number, kind, columns, *runs = sections[2]
    sections[2] = (number, kind, columns[:-1], *runs)

    assert load(sections).state.task("a").expires_at_ms is None


def test_a_machine_becomes_another_for_all_who_hold_it(driver):
    driver.submit("a")
    driver.machine.seal(b"raw", b"outcome")
    held = StateMachine()

    held.become(load(dump(driver.machine)))

    assert list(dump(held)) == list(dump(driver.machine))
    assert (held.applied_index, held.state_hash) == (driver.index, driver.machine.state_hash)


@pytest.fixture
def sections(driver):
    """A snapshot with sections of many kinds."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(timers, "UNITS_MAX", 2)
        driver.register("lost")
        driver.after(15_000)
        patch.setattr(timers, "UNITS_MAX", 0)
        driver.worker("w", 1)
        driver.submit("a", "b")
        driver.submit("c", idempotency=Idempotency("key", b"body"))
        driver.entry(PauseQueue("images"), PurgeQueue("operation", "images"))
    sections = list(dump(driver.machine))
    assert {kind for _, kind, *_ in sections} >= {
        "header", "space", "paused", "tasks", "workers", "ring", "events",
        "sessions", "lost", "operations", "keys", "statistics", "end",
    }  # fmt: skip
    return sections


def test_a_dump_that_breaks_off_is_refused(sections):
    for length in range(len(sections)):
        with pytest.raises(ValueError, match=f"ends after {length} sections"):
            load(sections[:length])


def test_a_dump_without_one_of_its_sections_is_refused(sections):
    for left_out in range(len(sections)):
        with pytest.raises(ValueError, match=r"unexpected section|is incomplete"):
            load(sections[:left_out] + sections[left_out + 1 :])


def test_a_dump_out_of_order_is_refused(sections):
    for place in range(len(sections) - 1):
        swapped = list(sections)
        swapped[place : place + 2] = reversed(swapped[place : place + 2])
        with pytest.raises(ValueError, match="unexpected section"):
            load(swapped)


def test_nothing_comes_twice(sections):
    for section in sections:
        again = (len(sections), *section[1:])
        with pytest.raises(ValueError, match="unexpected section"):
            load([*sections, again])


def renumbered(contents):
    return [(number, *content) for number, content in enumerate(contents)]


def test_tasks_that_were_never_dumped_are_missed(driver):
    driver.submit("a", "b")
    contents = [content for _, *content in dump(driver.machine) if content[0] != "tasks"]

    with pytest.raises(ValueError, match="the snapshot has 0 tasks, expected 2"):
        load(renumbered(contents))


def test_sessions_that_were_never_dumped_are_missed(driver):
    driver.register("w")
    contents = [content for _, *content in dump(driver.machine) if content[0] != "sessions"]

    with pytest.raises(ValueError, match="1 workers have no session"):
        load(renumbered(contents))


def test_events_that_were_never_dumped_are_missed(driver):
    driver.submit("a", "b")
    contents = [content for _, *content in dump(driver.machine) if content[0] != "events"]

    with pytest.raises(ValueError, match="it has 0 events, expected 2"):
        load(renumbered(contents))


def test_events_are_kept_with_what_was_dropped_before_them(driver, monkeypatch):
    monkeypatch.setattr(event_history, "EVENTS_MAX", 3)
    driver.worker()
    driver.submit("a", "b", max_attempts=1)
    driver.fail("a", error="x" * 400)

    copy = copy_of(driver.machine).state.ring

    kept = driver.machine.state.ring
    assert (list(copy), copy.dropped, copy.bytes_used) == (
        list(kept),
        kept.dropped,
        kept.bytes_used,
    )


def test_tasks_without_their_counters_are_refused(driver):
    driver.submit("a")
    contents = [content for _, *content in dump(driver.machine) if content[0] != "space"]

    with pytest.raises(ValueError, match="the snapshot has 1 tasks, expected 0"):
        load(renumbered(contents))


def test_columns_of_unequal_length_are_refused(driver):
    for task_id in "abc":
        driver.submit(task_id, payload=task_id.encode())
    sections = list(dump(driver.machine))
    number, kind, columns, *runs = sections[2]
    place = columns.index((b"a", b"b", b"c"))
    cut = (*columns[:place], (b"a", b"b"), *columns[place + 1 :])
    sections[2] = (number, kind, cut, *runs)

    with pytest.raises(ValueError, match="section 2 is damaged"):
        load(sections)


@pytest.mark.parametrize(
    "section",
    [
        None,
        (),
        (0,),
        (0, "header"),
        (0, "header", "1", b""),
        (0, "header", 1, b"", 5),
        (1, "sessions"),
        (0, "end"),
    ],
)
def test_what_does_not_begin_as_a_dump_is_refused(section):
    with pytest.raises(ValueError, match="section 0 is damaged"):
        load([section])


@pytest.mark.parametrize(
    "content",
    [
        ("unheard of",),
        ("header", 1, b"", *range(10)),
        ("space", "n"),
        ("tasks",),
        ("tasks", (5,), b"", ()),
        ("tasks", (("a", "b"), 5), b"", ()),
        ("tasks", (("a", "b"), (("x",), b"\0\1")), b"", ()),
        ("tasks", (("a",), *[("x",)] * 50), b"", ()),
        ("tasks", (("a",),), b"", ()),
        ("workers", ("w",)),
        ("ring", 1),
        ("events", (1,)),
        ("events", 5),
        ("paused", 5),
        ("operations", 5),
        ("operations", ("o", "n", "unheard of", None, None, 0, 0, 0)),
        ("keys", 5),
        ("keys", ("slot", b"body")),
        ("sessions", 7),
        ("fresh", 5),
        ("fresh", ("unknown",)),
        ("fresh", (("default", "q", ()), "t")),
    ],
)
def test_what_was_never_dumped_is_refused(sections, content):
    last = len(sections) - 1
    with pytest.raises(ValueError, match=f"section {last} is damaged"):
        load([*sections[:-1], (last, *content)])


@pytest.mark.parametrize(("rules", "written"), [(rules, rules - 1) for rules in range(2, 13)])
def test_released_rules_keep_the_format_that_their_release_reads(rules, written):
    driver = Driver(rules)

    assert next(dump(driver.machine))[:3] == (0, "header", written)


def test_a_dump_of_a_newer_program_is_not_guessed_at():
    with pytest.raises(UnknownVersion, match="version 99; this program supports up to 12"):
        load([(0, "header", 99, "something", "else")])
