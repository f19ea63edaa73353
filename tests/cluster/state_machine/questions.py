"""Strategies for random commands, valid and invalid ones.

There are few ids, so most commands refer to something that exists.
"""

from __future__ import annotations

from hypothesis import strategies as st

from quorate.base.values.new_task import (
    Backoff,
    Idempotency,
    NewTask,
    Policy,
    TypeOptions,
)
from quorate.cluster.state_machine.former_rules.former_error_filter import FormerErrorFilter
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations.commands import ActOnTasks, PurgeQueue, RetryDead
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.task_filter import TaskFilter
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
from quorate.cluster.state_machine.tasks.commands import (
    Cancel,
    Complete,
    Fail,
    Release,
    RemoveDead,
    Report,
    Retry,
    Submit,
)

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS

IDS = st.sampled_from([f"t{n}" for n in range(12)])
WORKERS = st.sampled_from([f"w{n}" for n in range(5)])
NODES = st.sampled_from(["n1", "n2"])
QUEUES = st.sampled_from(["default", "other"])
TYPES = st.sampled_from(["x", "y"])
OPERATION_IDS = ("o0", "o1", "o2", "o3")
OPERATIONS = st.sampled_from(OPERATION_IDS)
TOKENS = st.integers(0, 20)
RESULTS = st.sampled_from([b"", b"1"])
SOME = st.integers(0, 11)  # An index that selects an existing item, such as a task.

POLICIES = st.builds(
    Policy,
    max_attempts=st.sampled_from([3, 2, 1]),
    backoff=st.just(Backoff(initial_ms=100, jitter_thousandths=0)),
    timeout_ms=st.sampled_from([None, 300]),
    ttl_ms=st.sampled_from([None, None, None, 500]),
    retention_ms=st.sampled_from([0, 2_000, DAY_MS, DAY_MS, DAY_MS]),
)
TASKS = st.builds(
    NewTask.of,
    id=IDS,
    type=TYPES,
    payload=st.sampled_from([b"", b"", b"", b"other"]),
    content_type=st.just("json"),
    queue=QUEUES,
    priority=st.sampled_from([0, 3, 4, 4, 5, 9]),
    delay_ms=st.sampled_from([0, 0, 200]),
    run_at_ms=st.sampled_from([None, None, None, 50, 1_500]),
    policy=POLICIES,
    requires=st.sampled_from([(), (), (), ("gpu",)]),
    meta=st.sampled_from([(), (), (("k", "v"),)]),
    origin=st.sampled_from([None, None, None, "t0"]),
    idempotency=st.sampled_from(
        [*[None] * 8, Idempotency("k", b"1"), Idempotency("k", b"2"), Idempotency("l", b"1")]
    ),
    left_out=st.sampled_from([0, 0b101010101, 0b1111111111]),
)
MARKS = st.sampled_from([None, (), ("priority",), ("meta.k", "priority", "timeout")])
SUBMISSIONS = st.builds(Submit, st.lists(TASKS, min_size=1, max_size=4).map(tuple))
REGISTRATIONS = st.builds(
    Register,
    worker_id=WORKERS,
    name=st.just("name"),
    queues=st.sampled_from([("default", "other"), ("default", "other"), ("other",)]),
    types=st.sampled_from([(), (), (), ("x",)]),
    tags=st.sampled_from([(), ("gpu",)]),
    slots=st.sampled_from([1, 2, 3, 3, 0]),
    node=NODES,
    has_child_processes=st.sampled_from([False, False, False, True]),
)
TYPE_OPTIONS = st.builds(
    TypeOptions,
    TYPES,
    queue=st.none() | QUEUES,
    priority=st.sampled_from([None, 0, 7]),
    max_attempts=st.sampled_from([None, 2]),
    backoff=st.sampled_from([None, Backoff(initial_ms=300, jitter_thousandths=0)]),
    timeout_ms=st.sampled_from([None, 200]),
    ttl_ms=st.sampled_from([None, None, 700]),
    retention_ms=st.sampled_from([None, 1_000]),
    requires=st.sampled_from([None, (), ("gpu",)]),
    meta=st.sampled_from([None, (("of", "the type"),)]),
    limits=st.sampled_from([None, None, (("api", 1),)]),
    notify=st.none(),
    batch=st.none(),
)
OPTIONS_SET = st.builds(
    SetTypeOptions, st.lists(TYPES).map(tuple), st.lists(TYPE_OPTIONS, max_size=3).map(tuple)
)
OFFERS = st.builds(Offer, WORKERS, st.integers(0, 20), st.integers(0, 4), st.booleans())
HEARTBEATS = st.builds(Heartbeat, WORKERS, st.lists(TOKENS, max_size=20).map(tuple), NODES)
PARTINGS = st.builds(Drain, WORKERS, is_stopping=st.booleans()) | st.builds(Leave, WORKERS)
OUTCOMES = st.one_of(
    st.builds(Complete, IDS, TOKENS, RESULTS),
    st.builds(Fail, IDS, TOKENS, st.just("broken"), st.booleans(), started=st.booleans()),
    st.builds(Release, IDS, TOKENS),
    st.builds(Report, IDS, TOKENS, RESULTS),
)
WISHES = st.builds(Cancel, IDS) | st.builds(Retry, IDS) | st.builds(RemoveDead, IDS)
CLOSINGS = st.builds(PauseQueue, QUEUES) | st.builds(ResumeQueue, QUEUES)
DEAD_RETRIES = st.builds(RetryDead, OPERATIONS, st.none() | QUEUES, st.none() | TYPES)
MOMENTS = st.sampled_from([None, None, None, 0, 1_000, DAY_MS])
FILTERS = st.builds(
    TaskFilter,
    is_damaged=st.just(False),  # Only a leader knows which bodies are lost.
    status=st.none() | st.sampled_from(TaskStatus),
    queue=st.none() | QUEUES,
    type=st.none() | TYPES,
    worker_id=st.sampled_from([None, None, None, "w1"]),
    created_from_ms=MOMENTS,
    created_before_ms=MOMENTS,
    finished_from_ms=MOMENTS,
    finished_before_ms=MOMENTS,
    meta=st.sampled_from([(), (), (("k", "v"),)]),
    text=st.sampled_from([None, None, "other", "broken"]),
    error=st.sampled_from([None, None, None, FormerErrorFilter("broken")]),
    code_version=st.sampled_from([None] * 9 + ["v1"]),
    schedule=st.sampled_from([None] * 9 + ["nightly"]),
    tenant=st.sampled_from([None] * 9 + ["acme"]),
    key=st.sampled_from([None] * 9 + ["k"]),
    origin=st.sampled_from([None] * 9 + ["t0"]),
    parent=st.none(),
    signal=st.none(),
    needs_limit=st.none(),
    arguments=st.just(()),
    skips_children=st.just(False),
    has_pause=st.just(False),
    takes_paused=st.just(False),
)
ACTIONS = st.builds(
    ActOnTasks,
    OPERATIONS,
    st.sampled_from([OperationKind.RETRY, OperationKind.CANCEL, OperationKind.DELETE]),
    FILTERS,
)
BULK = st.builds(PurgeQueue, OPERATIONS, QUEUES) | DEAD_RETRIES
SUSPENSIONS = st.builds(SuspendNode, NODES) | st.builds(ResumeNode, NODES)
TERMS = st.builds(
    BeginTerm,
    NODES,
    lease_ms=st.sampled_from([None, None, 1_000, 3_000, 6_000]),
    heartbeat_ms=st.sampled_from([None, 100, 300]),
    memory_bytes_max=st.sampled_from([*[None] * 4, 12_000, 24_000, 1 << 30]),
)
ANYTHING = st.one_of(
    SUBMISSIONS,
    REGISTRATIONS,
    OPTIONS_SET,
    OFFERS,
    HEARTBEATS,
    PARTINGS,
    OUTCOMES,
    WISHES,
    CLOSINGS,
    BULK,
    ACTIONS,
    TERMS,
)
