"""A seeded random log with most kinds of commands, for replay tests and benchmarks."""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import Any

from quorate.base.values import payloads
from quorate.base.values.new_task import (
    LEFT_OUT_BITS,
    Backoff,
    Idempotency,
    NewTask,
    Notify,
    Policy,
    TaskSpec,
    TypeOptions,
    Unique,
    UniqueAmong,
)
from quorate.base.values.rule_versions import DATES_FROM
from quorate.base.values.timing import Timing
from quorate.cluster import codec
from quorate.cluster.state_machine.archive.commands import WithRows
from quorate.cluster.state_machine.archive.records import ArchiveSettings
from quorate.cluster.state_machine.archiving.awaited import EndAwaited
from quorate.cluster.state_machine.archiving.lost_blocks import DropBlocks
from quorate.cluster.state_machine.archiving.part import SetArchive
from quorate.cluster.state_machine.archiving.removals import (
    PlanRemovals,
    RemoveArchived,
    RestoreRows,
)
from quorate.cluster.state_machine.archiving.repairs import RebuildPage
from quorate.cluster.state_machine.audit.recording import (
    Announce,
    Audited,
    AuditedSubmission,
    SetAuditRetention,
)
from quorate.cluster.state_machine.commands import (
    Command,
    NoteChange,
    RaiseVersion,
    SetCalendar,
    Signed,
    Tick,
)
from quorate.cluster.state_machine.disk.part import SetDiskQuota
from quorate.cluster.state_machine.erasing.erasures import EraseTenant, FinishErasure, PlanErasure
from quorate.cluster.state_machine.flow_control.commands import (
    DeleteLimit,
    ResumeLimit,
    SetLimit,
    SetQueue,
)
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance, EndMaintenance
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.maintenance.refused_types import AcceptType, RefuseType
from quorate.cluster.state_machine.memory import disk_quota
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations.archived_tasks import ActOnFound, PlanAction
from quorate.cluster.state_machine.operations.commands import (
    ActOnTasks,
    CancelOperation,
    PurgeQueue,
    RetryDead,
)
from quorate.cluster.state_machine.operations.queries import ListOperations
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.operations.text_matches import FindMatches, ReportMatches
from quorate.cluster.state_machine.output.commands import Emit, KeepLogs
from quorate.cluster.state_machine.owners.declared_types import DeclareTypes
from quorate.cluster.state_machine.owners.disowning import Disown, Kind
from quorate.cluster.state_machine.owners.in_force import Declare, ReportUnapplied
from quorate.cluster.state_machine.records.settings import LimitSettings, QueueSettings, Rate
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.schedules.commands import (
    DeleteSchedule,
    PauseSchedule,
    Plan,
    PlanSchedules,
    PutSchedule,
    ResumeSchedule,
    RunSchedule,
)
from quorate.cluster.state_machine.schedules.queries import ListUnplanned
from quorate.cluster.state_machine.schedules.records import CatchUp, Definition, Overlap
from quorate.cluster.state_machine.scheduling.commands import (
    BeginTerm,
    Drain,
    Heartbeat,
    Leave,
    Offer,
    PauseQueue,
    Register,
    ResumeNode,
    ResumeQueue,
    SetTypeOptions,
    SuspendNode,
)
from quorate.cluster.state_machine.scheduling.queries import ListWorkers, WorkerLeases
from quorate.cluster.state_machine.store.commands import ClearBucket, DeleteKey, PutKey
from quorate.cluster.state_machine.tasks.commands import (
    Cancel,
    Complete,
    CompleteBatch,
    DeleteTask,
    Fail,
    Release,
    RemoveDead,
    Report,
    Retry,
    SetKeyRetention,
    Submit,
    SubmitEach,
    Wake,
)
from quorate.cluster.state_machine.tasks.required_encryption import SetEncryptionRule
from quorate.cluster.state_machine.uploads.changes import AddChunk, DropUpload
from quorate.cluster.state_machine.workflows.commands import (
    AddSteps,
    NewAttempt,
    NewStep,
    Restart,
    Suspend,
)
from quorate.cluster.state_machine.workflows.kept_children import ReleaseChildren
from quorate.cluster.state_machine.workflows.orphans import DeleteOrphans, PlanOrphans
from tests.cluster.state_machine import workload_pauses, workload_steps
from tests.cluster.state_machine.reference_debounce import edit
from tests.workloads.sizes import clients as maximizer

QUEUES = ("default", "images")
TYPES = ("resize", "mail", "sum")
TAGS = ("gpu", "ssd")
NODES = ("node1", "node2")
VERSIONS = (1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13)
ABILITIES = {"runs_steps": True, "replay": 3}
SCHEDULES = ("hourly", "nightly")
ITEMS = ((Kind.LIMIT, "api"), (Kind.QUEUE, "images"), (Kind.SCHEDULE, "hourly"))
ACTIONS = (OperationKind.RETRY, OperationKind.CANCEL, OperationKind.DELETE)
WALL_MS = 1_700_000_000_000


def entries(rng: random.Random, count: int) -> Iterator[bytes]:
    """Packed entries. To choose sensible commands, it applies them to its own state machine."""
    machine = StateMachine()
    cluster_ms = 0
    for index in range(1, count + 1):
        cluster_ms += rng.choice((0, 1, 50, 400, 3_000))
        commands = [draw(rng, index, machine) for _ in range(rng.randint(1, 6))]
        if index == 1:
            commands.insert(0, RaiseVersion(rng.choice(VERSIONS)))
        if index == count // 3:  # The rest of the log can have every command.
            commands.append(RaiseVersion(VERSIONS[-1]))
        if index == count - count // 10:  # Tasks then take all the disk space that they may.
            surplus = bytes(disk_quota.used(machine.state))
            commands.append(PutKey("cache", "evicted", surplus, "json", is_evictable=True))
            commands.append(SetDiskQuota("node1", 3 * disk_quota.used(machine.state)))
        if index > count - count // 5:
            commands += store_writes(index, machine)
        if index > count // 3 and index % 25 == 0:
            commands += uploading(index)
        if index % 50 == 0 and machine.version >= 7:
            commands += workload_steps.resubmitting(random.Random(index), machine)
        if index - count // 2 in (0, 1) and count >= 500:
            commands = rare_commands(machine) + commands
        if count >= 500 and index > count - 20:
            commands += archive_commands(machine)
        if index == count // 2 + 20:  # Whatever the seed, the memory becomes full.
            commands.append(BeginTerm("node1", memory_bytes_max=max(machine.bytes_used, 1_000)))
        if index == count // 2 + 25:
            commands.append(BeginTerm("node1", memory_bytes_max=1 << 30))
        yield _applied(machine, commands, index, cluster_ms)


def workflow_entries(rng: random.Random, count: int) -> Iterator[bytes]:
    """Like `entries`, with the newest rules. Most commands are about steps."""
    machine = StateMachine()
    yield _applied(machine, [RaiseVersion(VERSIONS[-1])], 1, 0)
    for index in range(2, count + 1):
        commands = [
            draw(rng, index, machine) if rng.random() < 0.4 else step_draw(rng, index, machine)
            for _ in range(rng.randint(1, 6))
        ]
        if machine.version >= 13:
            commands = _with_pauses(rng, index, machine, commands)
        if index % 10 == 5 and machine.version >= 6:
            commands += workload_steps.uploading(rng, machine)
        if index % 5 == 3 and machine.version >= 6:
            commands += workload_steps.limited(rng, machine)
        if index % 6 == 1 and machine.version >= 7:
            commands += workload_steps.resubmitting(rng, machine)
        if index % 20 == 2:
            name = f"runner{index}"
            abilities = ABILITIES | {"replay": 6} if machine.version >= 13 else ABILITIES
            commands += [
                Register(name, name, QUEUES, (), TAGS, 2, rng.choice(NODES), **abilities),
                Offer(name, 1, 2, is_standing=True),
            ]
        if index == count - count // 10:  # Tasks then take all the disk space that they may.
            commands.append(SetDiskQuota("node1", 3 * disk_quota.used(machine.state)))
        cluster_ms = machine.cluster_time_ms + rng.choices((0, 300, 16_000), (30, 30, 1))[0]
        yield _applied(machine, commands, index, cluster_ms)


def _with_pauses(
    rng: random.Random, index: int, machine: StateMachine, commands: list[Command[Any]]
) -> list[Command[Any]]:
    first = []
    if rng.random() < 0.4:
        first += workload_pauses.pausing(rng, machine, lambda: new_task(rng, index, machine))
    if rng.random() < 0.2:
        first += workload_pauses.resuming(rng, machine)
    return first + [workload_pauses.vary(rng, command) for command in commands]


def largest_commands(
    rng: random.Random, machine: StateMachine, *, rounds: int
) -> Iterator[Command[Any]]:
    """Commands with all sizes up to the API's limits. Apply each before you take the next."""

    def body() -> bytes:
        return rng.randbytes(maximizer.up_to(rng, maximizer.BODY_BYTES_MAX))

    for turn in range(rounds):
        shared = {"ttl_ms": 1, "requires": maximizer.tags(rng), "meta": maximizer.meta(rng)}
        yield SetTypeOptions(("tiny",), (TypeOptions("tiny", "unserved", **shared),))
        ids, tenants = [f"tiny{turn}-{at}" for at in range(600)], rng.choice((1, 2, 30))
        left_out = sum(LEFT_OUT_BITS.values())
        yield Submit(
            tuple(
                NewTask.of(id_, "tiny", b"1", "json", left_out=left_out, tenant=f"{at % tenants}")
                for at, id_ in enumerate(ids)
            )
        )
        spec = TaskSpec("tiny", "json", left_out=left_out, schedule="large")
        yield PutSchedule("large", Definition(Timing(every_ms=1_000), body(), spec))
        yield RunSchedule("large", f"run{turn}")
        yield PutKey("cache", f"key{turn}", body(), "json")
        yield Submit(tuple(maximizer.large_task(rng, f"large{turn}{n}", "default") for n in "ab"))
        for worker in machine.answer(ListWorkers()).workers:
            for at, lease in enumerate(machine.answer(WorkerLeases(worker.id))):
                run = lease.task_id, lease.token
                yield Report(*run, body())
                yield Fail(*run, "e" * len(body())) if at % 2 else Complete(*run, body())
        yield from (rng.choice((DeleteTask, Retry))(id_) for id_ in rng.sample(ids, 4))
        wanted = TaskFilter(TaskStatus.EXPIRED, tenant="1")
        yield ActOnTasks(f"act{turn}", rng.choice(ACTIONS), wanted)


def _applied(
    machine: StateMachine, commands: list[Command[Any]], index: int, cluster_ms: int
) -> bytes:
    times = {"cluster_time_ms": cluster_ms, "wall_time_ms": WALL_MS + cluster_ms}
    machine.apply_entry(commands, index=index, term=1, **times)
    packed = [codec.pack_command(command) for command in commands]
    return codec.pack_entry(cluster_ms, WALL_MS + cluster_ms, [("node1", index, packed)])


def uploading(index: int) -> list[Command[Any]]:
    """Three uploads: one becomes a task, one is dropped, and one expires."""
    chunk = b"%600d" % index
    ticket = payloads.ticket("used", payloads.digest_of_chunks([chunk]))
    new = NewTask.of(f"large{index}", TYPES[0], ticket, "json")
    return [
        *(AddChunk("", name, 0, chunk, kept_ms=900) for name in ("used", "dropped", "left")),
        Submit((new._replace(spec=new.spec._replace(is_large=True)),)),
        DropUpload("", "dropped"),
    ]


def rare_commands(machine: StateMachine) -> list[Command[Any]]:
    """Starts tasks, and then lets them cause the events that few seeds draw."""
    task = machine.state.task("rare")
    if task is None:
        new = NewTask.of("rare", "rare", b"{}", "json", queue="rare", limits=(("rare", 1),))
        waiting = {"depends_on": ("rare",), "runs_anyway": True, "delay_ms": 60_000}
        dependant = NewTask.of("dependant", "rare", b"{}", "json", queue="rare", **waiting)
        unserved = TaskSpec("rare", "json", "none", schedule="busy")
        notify = Notify("refused", ("cancelled",))
        sleeper = {"queue": "sleeper", "left_out": workload_pauses.UNSTATED}
        abilities = ABILITIES | {"replay": 6}
        notifier = NewTask.of("notifier", "rare", b"{}", "json", queue="none", notify=notify)
        return [
            BeginTerm("node1", memory_bytes_max=1 << 30),
            BeginMaintenance(),
            PutSchedule("rare", definition(random.Random(0), "rare")),
            PauseSchedule("rare", None),
            ResumeSchedule("rare"),
            DeleteSchedule("rare"),
            SetLimit("unused", LimitSettings(1)),
            DeleteLimit("unused"),
            PurgeQueue("rare", "rare"),
            CancelOperation("rare"),
            EndMaintenance(),
            PutSchedule("busy", Definition(Timing(every_ms=300), b"{}", unserved)),
            RunSchedule("busy", "busy"),
            RefuseType("refused"),
            Submit((notifier,)),
            Cancel("notifier"),
            AcceptType("refused"),
            SetLimit("rare", LimitSettings(2)),
            Register("rare", "rare", ("rare",), (), (), 2, "node3"),
            Offer("rare", 1, 2, is_standing=False),
            Submit((new, new._replace(id="loop"), dependant)),
            Submit(tuple(edit(f"edit{n}", version=n, queue="edits") for n in (1, 3, 2))),
            DeleteTask("edit1"),
            Register("sleeper", "sleeper", ("sleeper",), (), (), 1, "node3", **abilities),
            Offer("sleeper", 1, 1, is_standing=False),
            Submit((NewTask.of("sleeper", "rare", b"{}", "json", **sleeper),)),
        ]
    lease = task.id, task.run.lease_token
    asleep = "sleeper", machine.state.task("sleeper").run.lease_token
    return [
        Emit(*lease, 0, (b"a",)),
        AddSteps(*lease, (), warnings=("rare",)),
        Fail(*lease, "later", counts=False, pause="rare"),
        ResumeLimit("rare"),
        Cancel("rare"),
        Restart("loop", task.run.lease_token + 1),
        AddSteps(*asleep, (NewStep("ship#1", error="typo", attempt=NewAttempt(100)),), replay=6),
        Suspend(*asleep, (("signal:go#1",),)),
        Wake("sleeper"),
    ]


def step_draw(rng: random.Random, index: int, machine: StateMachine) -> Command[Any]:
    return workload_steps.draw(rng, machine, lambda: new_task(rng, index, machine))


def draw(rng: random.Random, index: int, machine: StateMachine) -> Command[Any]:
    """A random command, mostly about existing tasks, workers and leases."""
    worker_id = f"worker{rng.randint(index // 40, index // 40 + 3)}"
    held = [lease.token for lease in machine.answer(WorkerLeases(worker_id))]
    tokens = (*(token for token in held if rng.random() < 0.9), index)
    leases = [
        (lease.task_id, lease.token)
        for worker in machine.answer(ListWorkers()).workers
        for lease in machine.answer(WorkerLeases(worker.id))
    ]
    stale = (f"task{rng.randint(max(0, index - 25), index)}", rng.randint(1, index))
    task_id, token = rng.choice([*leases, stale, stale, stale])
    node = rng.choice(NODES)
    is_newest = machine.version >= 3
    deletion = DeleteTask if machine.version >= 4 and index % 2 else RemoveDead
    result = body(b"r", index, machine)
    ahead = tuple((type_, 2) for type_ in TYPES if is_newest)
    submit = SubmitEach if is_newest and index > 40 and index % 2 else Submit
    tasks = tuple(new_task(rng, index + n, machine) for n in range(rng.randint(1, 3)))
    visible = rng.choice((None, (tasks[0].spec.queue,))) if machine.version >= 4 else None
    draws: tuple[tuple[int, Command[Any]], ...] = (
        (30, submit(tasks, visible)),
        (int(machine.version >= 4), SetKeyRetention(rng.choice((5_000, 86_400_000)))),
        (14, register(rng, worker_id, machine.version)),
        (20, Offer(worker_id, index, rng.randint(0, 4), rng.random() < 0.6, ahead=ahead)),
        (10, Heartbeat(worker_id, tokens, node)),
        (2, Heartbeat(worker_id, tokens * (machine.version >= 12), node, names_leases=False)),
        (1, Drain(worker_id, is_stopping=machine.version >= 9 and index % 2 == 0)),
        (2, Signed(Cancel(task_id), "somebody")),
        (1, NoteChange("member added", "node4")),
        (1, Leave(worker_id)),
        (12, Complete(task_id, token, body(b"result", index, machine))),
        (3 * is_newest, CompleteBatch(tuple((*each, result) for each in (*leases[:2], stale)))),
        (12, Fail(task_id, token, "broken", rng.random() < 0.9)),
        (4, Fail(task_id, token, "it does not fit", started=machine.version < 3)),
        (3, SetTypeOptions((rng.choice(TYPES),), (type_options(rng, machine.version),))),
        (5, Release(task_id, token)),
        (8, Report(task_id, token, body(bytes([index % 256]), index, machine))),
        (4 * (machine.version >= 4), Emit(task_id, token, index % 3, (b"a", result))),
        (2 * (machine.version >= 4), KeepLogs(task_id, token, index % 3, (b"a", result))),
        (6, Cancel(task_id)),
        (4, Retry(task_id)),
        (2, PauseQueue(rng.choice(QUEUES))),
        (6, ResumeQueue(rng.choice(QUEUES))),
        (1, PurgeQueue(f"purge{index // 20}", rng.choice(QUEUES))),
        (2, RetryDead(f"retry{index}", rng.choice((None, *QUEUES)), rng.choice((None, *TYPES)))),
        (3, act_on_tasks(rng, index, machine.version)),
        (1, deletion(task_id, descendants_in=descendants_in(index, machine.version))),
        (1, BeginTerm("node1", memory_bytes_max=rng.choice((None, 120_000, 1 << 30)))),
        (3, SuspendNode(node)),
        (3, ResumeNode(node)),
        (1, RaiseVersion(rng.choice(VERSIONS))),
        (2, SetCalendar(-rng.randint(0, 5_000)) if machine.version >= DATES_FROM else Tick()),
        (5, Tick()),
        *schedule_draws(rng, index, machine),
        *flow_draws(rng, index, machine),
        *match_draws(machine),
        *maintenance_draws(index, machine),
        *audit_draws(index, machine, task_id),
        *erasure_draws(index, machine),
        *retry_draws(rng, machine, leases),
        *([(40, step_draw(rng, index, machine))] if machine.version >= 4 else ()),
    )
    weights = [weight for weight, _ in draws]
    return rng.choices([command for _, command in draws], weights)[0]


def body(small: bytes, number: int, machine: StateMachine) -> bytes:
    """*small*, or under version 4 often a body that is stored. Bulk actions look for some."""
    if machine.version < 4 or number % 5 < 2:
        return small
    return b'"%s"' % ((b"broken", b"intact")[number % 2] * (85 + number % 7))


def store_writes(index: int, machine: StateMachine) -> Iterator[Command[Any]]:
    bucket, key, write_id = QUEUES[index % 2], f"key{index % 7}", f"write{index // 20}"
    options = (None, 500, 20_000)[index % 3], index % 4 > 0, index % 11 == 0
    yield PutKey(bucket, key, body(b"1", index, machine), "json", write_id, *options)
    if index % 5 == 0:
        yield DeleteKey(bucket, key, write_id) if index % 2 else ClearBucket(bucket)


def archive_commands(machine: StateMachine) -> Iterator[Command[Any]]:
    """Fills a tiny archive. `archive/test_equivalence.py` tests it in depth."""
    yield SetArchive(ArchiveSettings(2, 0, 0, 2, 2))
    yield machine.answer(PlanRemovals()) or RemoveArchived((), None)
    yield from (WithRows(Tick(), ()), EndAwaited(), ActOnFound("act0", -1, None, ()))
    if machine.version >= 5:
        yield from (ReleaseChildren(), RestoreRows(), DropBlocks("act0", ()))
        yield RebuildPage(1, 0, 0, 0, 0, 0, b"")
        yield EraseTenant("erase", "nobody")
        yield machine.answer(PlanAction()) or FinishErasure("erase")
    if machine.version >= 6:
        yield machine.answer(PlanOrphans()) or DeleteOrphans((), ())
        yield SetEncryptionRule("rare", "customer", ("customer.name",))
    if machine.version >= 10:
        yield DeclareTypes("shop", ("rare",))
    if machine.version >= 12:
        yield Declare((("shop", (("limit rare", "1"),)),))
        yield ReportUnapplied(next(iter(machine.state.tables.workers), "none"), "limit rare")


def maintenance_draws(index: int, machine: StateMachine) -> tuple[tuple[int, Command[Any]], ...]:
    if machine.version < 5:
        return ()
    stopped = machine.state.of(Maintenance)
    operations = machine.answer(ListOperations())
    return (
        (2, BeginMaintenance("a bug")) if stopped.mode is None else (20, EndMaintenance()),
        (1, RefuseType(TYPES[index % len(TYPES)])),
        *[(8, AcceptType(type_)) for type_ in stopped.refused_types],
        (10, CancelOperation(operations[0].id)) if operations else (1, CancelOperation("act0")),
    )


def audit_draws(
    index: int, machine: StateMachine, task_id: str
) -> tuple[tuple[int, Command[Any]], ...]:
    if machine.version < 5:
        return ()
    subjects = ((task_id, "{}"),)
    return (
        (2, Audited(Signed(Cancel(task_id), "ann"), "cancel", "ann", subjects)),
        (1, AuditedSubmission(RunSchedule(SCHEDULES[0], f"run{index}"), "run", None, subjects)),
        (1, Announce()),
        (1, SetAuditRetention((5_000, 86_400_000)[index % 2])),
    )


def erasure_draws(index: int, machine: StateMachine) -> tuple[tuple[int, Command[Any]], ...]:
    if machine.version < 5:
        return ()
    if not machine.state.of(Maintenance).erasing:
        return ((1, EraseTenant(f"erase{index}", "ab"[index % 2])),)
    return ((120, machine.answer(PlanAction()) or machine.answer(PlanErasure()) or Tick()),)


def match_draws(machine: StateMachine) -> tuple[tuple[int, Command[Any]], ...]:
    if machine.version < 4:
        return ()
    awaited = machine.answer(FindMatches())
    return ((40, awaited) if awaited else (1, ReportMatches("act0", (1,), (2,))),)


def schedule_draws(
    rng: random.Random, index: int, machine: StateMachine
) -> tuple[tuple[int, Command[Any]], ...]:
    if machine.version < 3:
        return ()
    name = rng.choice(SCHEDULES)
    return (
        (3, PutSchedule(name, definition(rng, name), owners=owners_at(index, machine))),
        (1, DeleteSchedule(name)),
        (2, PauseSchedule(name, rng.choice((None, "holidays")))),
        (3, ResumeSchedule(name)),
        (2, RunSchedule(name, f"run{index}")),
        (9, plan_schedules(rng, machine)),
    )


def flow_draws(
    rng: random.Random, index: int, machine: StateMachine
) -> tuple[tuple[int, Command[Any]], ...]:
    if machine.version < 3:
        return ()
    concurrency, rate = rng.choice((None, 1, 3)), rng.choice((None, Rate(2, 1_000, 2)))
    queue = QueueSettings(
        concurrency, rate, rng.choice((None, 20)), rng.randint(1, 3), rng.choice((None, 1)),
        tenant_weights=(("a", 2),),
    )  # fmt: skip
    owners = owners_at(index, machine)
    given = {"owners": owners, "kept": ("rate",) if machine.version >= 11 and index % 2 else ()}
    return (
        (2, SetQueue(rng.choice(QUEUES), rng.choice((queue, QueueSettings())), **given)),
        (2, SetLimit("api", LimitSettings(concurrency, rate, rng.random() < 0.5), **given)),
        (2, Disown(*ITEMS[index // 3 % 3], owners) if owners else DeleteLimit("api")),
    )


def owners_at(index: int, machine: StateMachine) -> tuple[str, ...]:
    return ((), ("shop",), ("mail", "shop"))[index % 3] if machine.version >= 4 else ()


def retry_draws(
    rng: random.Random, machine: StateMachine, leases: list[tuple[str, int]]
) -> tuple[tuple[int, Command[Any]], ...]:
    if machine.version < 4:
        return ()
    limited = [each for each in leases if machine.state.task(each[0]).spec.limits]
    chosen = {"retry_after_ms": rng.choice((None, 0, 4_000)), "counts": rng.random() < 0.3}
    return (
        (1, ResumeLimit("api", rng.choice((None, "a")))),
        *((3, Fail(*each, "later", **chosen)) for each in leases[:1]),
        *((40, Fail(*each, "later", pause="api", **chosen)) for each in limited[:1]),
    )


def definition(rng: random.Random, name: str) -> Definition:
    spec = TaskSpec(rng.choice(TYPES), "application/json", rng.choice(QUEUES), schedule=name)
    timing = Timing(every_ms=rng.choice((300, 2_000)))
    overlap, catch_up = rng.choice(list(Overlap)), rng.choice(list(CatchUp))
    return Definition(timing, b"{}", spec, None, overlap, catch_up, rng.choice((0, 0, 500)))


def plan_schedules(rng: random.Random, machine: StateMachine) -> PlanSchedules:
    """Plan the next due times of schedules, as a leader does. The times may be in the past."""
    plans = []
    for each in machine.answer(ListUnplanned(10)):
        every_ms = each.timing.every_ms or 0
        first_ms = each.after_ms // every_ms * every_ms + every_ms
        missed = rng.choice((0, 0, 2))
        occurrences = tuple(
            first_ms + every_ms * n for n in range(missed, missed + rng.randint(1, 9))
        )
        until_ms = first_ms + every_ms * (missed - 1)
        is_last = rng.random() < 0.1
        plans.append(
            Plan("default", *each[:3], occurrences, is_last, missed, until_ms if missed else 0)
        )
    return PlanSchedules(tuple(plans))


def act_on_tasks(rng: random.Random, index: int, rules: int) -> ActOnTasks:
    wanted = TaskFilter(
        status=rng.choice((None, TaskStatus.FAILED)),
        queue=rng.choice((None, *QUEUES)),
        type=rng.choice(TYPES),
        text=rng.choice((None, "broken")),
    )
    if rules >= 4 and index % 3 == 0:
        wanted = rng.choice((TaskFilter(signal="go"), TaskFilter(parent=f"task{index - 9}")))
    action = rng.choice(ACTIONS)
    queues = descendants_in(index, rules) if action is OperationKind.DELETE else None
    return ActOnTasks(f"act{index}", action, wanted, descendants_in=queues)


def descendants_in(index: int, rules: int) -> tuple[str, ...] | None:
    return None if rules < 6 else (("*",), ("*",), QUEUES[:1])[index % 3]


def register(rng: random.Random, worker_id: str, rules: int) -> Register:
    types = rng.choice(((), ("resize",), ("mail", "sum")))
    tags = rng.choice(((), ("gpu",), TAGS))
    slots, node = rng.randint(1, 4), rng.choice(NODES)
    version = f"v{slots}" if rules >= 3 else None  # Earlier rules lack the field.
    later = {"code_version": version, "runs_steps": rules >= 4 and rng.random() < 0.7}
    later["replay"] = min(slots, max(1, rules - 3))
    later["reports_starts"] = rules >= 12 and slots % 2 == 0
    later["async_types"] = ("mail",) if rules >= 12 and slots == 3 else ()
    return Register(worker_id, worker_id, QUEUES, types, tags, slots, node, **later)


def type_options(rng: random.Random, rules: int) -> TypeOptions:
    return TypeOptions(
        rng.choice(TYPES),
        queue=rng.choice((None, *QUEUES)),
        backoff=rng.choice((None, Backoff(initial_ms=700))),
        ttl_ms=rng.choice((None, 9_000)),
        requires=rng.choice((None, ("ssd",))),
        meta=rng.choice((None, (("team", "media"),))),
        notify=rng.choice(workload_steps.NOTIFY) if rules >= 4 else None,
    )


def new_task(rng: random.Random, number: int, machine: StateMachine) -> NewTask:
    policy = Policy(
        max_attempts=rng.randint(1, 3),
        backoff=Backoff(initial_ms=rng.choice((100, 2_000))),
        timeout_ms=rng.choice((None, None, 2_000)),
        ttl_ms=rng.choice((None, None, 5_000)),
        retention_ms=rng.choice((0, 10_000, 86_400_000)),
    )
    among = rng.choice((None, None, None, *UniqueAmong))
    later: dict[str, Any] = {
        "left_out": rng.choice((0, 0b1111111111)),
        "argument": rng.choice((None, "url")),
        "tenant": rng.choice((None, None, "a", "b")),
        "limits": rng.choice(((), (), (("api", 1),), (("api", 2),))),
        "key": rng.choice((None, None, None, "k")),
        "holds_key": rng.random() < 0.1,
        "unique": among and Unique(bytes([number % 3]), among, 3_000, number % 4 > 0),
    }
    if machine.version >= 4:
        later |= workload_steps.options(rng, machine)
        later["left_out"] |= rng.choice((0, LEFT_OUT_BITS["notify"]))
    return NewTask.of(
        f"task{number}",
        rng.choice(TYPES),
        body(b"{}", number, machine),
        "application/json",
        queue=rng.choice(QUEUES),
        priority=rng.randint(0, 9),
        delay_ms=rng.choice((0, 0, 0, 1_000)),
        run_at_ms=rng.choice((None, None, None, WALL_MS + 400 * number)),
        policy=policy,
        requires=rng.choice(((), (), ("gpu",))),
        idempotency=rng.choice((None, None, None, Idempotency(f"key{number // 5}", b"body"))),
        origin="task0" if machine.version >= 4 and number % 5 == 0 else None,
        **(later if machine.version >= 3 else {}),
    )
