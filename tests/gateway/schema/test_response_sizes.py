"""No task or lease takes more bytes in a response than was estimated."""

from __future__ import annotations

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.base.values.new_task import Extras, Policy, TaskSpec
from quorate.cluster.state_machine.model import Lease, TaskStatus
from quorate.cluster.state_machine.read_only.searches.queries import TaskView
from quorate.gateway.delivery.leases import leases_fitting, serialize_lease
from quorate.gateway.responses.tasks import serialize_task, tasks_fitting
from quorate.gateway.schema.response_sizes import RESPONSE_BYTES_MAX
from quorate.protocol.wire.encoding import Format, decode_stored, encode
from quorate.protocol.wire.frames import FRAME_BYTES_MAX
from quorate.protocol.wire.ids import new_id

# In MessagePack, each number takes nine bytes, not four as in JSON.
WORST = encode([0.5] * 10_000, Format.JSON)
NOTES = tuple((f"{place:02}" + "n" * 254, "日" * 1_024) for place in range(64))
LIMITS = tuple((f"{place}" + "n" * 127, 1_000) for place in range(8))
JSON = Format.JSON.value

texts = st.text(st.characters(exclude_categories=("Cs",)), max_size=20)
values = st.recursive(
    st.none() | st.booleans() | st.floats(allow_nan=False, allow_infinity=False) | texts
    | st.integers(-(1 << 63), (1 << 64) - 1) | st.binary(max_size=20),
    lambda inner: st.lists(inner) | st.dictionaries(texts, inner),
    max_leaves=50,
)  # fmt: skip

SPEC = TaskSpec(
    "t" * 255, JSON, "q" * 128, 9, Policy(timeout_ms=(1 << 40) + 1, ttl_ms=(1 << 40) + 1)
)
TASK = TaskView(
    id=new_id(),
    type="t" * 255,
    payload=b"null",
    content_type=JSON,
    queue="q" * 128,
    priority=9,
    spec=SPEC,
    extras=None,
    meta=(),
    traceparent="0" * 55,
    submitted_by=None,
    status=TaskStatus.PROCESSING,
    created_at_ms=1 << 40,
    run_at_ms=1 << 40,
    started_at_ms=1 << 40,
    finished_at_ms=1 << 40,
    retry_at_ms=1 << 40,
    attempts=1_000,
    deliveries=1 << 40,
    worker_id=new_id(),
    lease_token=(1 << 63) - 1,
    progress=None,
    progress_content_type=None,
    result=None,
    result_content_type=None,
    error=None,
    cancel_requested=False,
    waiting_for="worker",
    waiting_detail="no worker",
)


def lease(payload: bytes = b"null", meta: tuple[tuple[str, str], ...] = ()) -> Lease:
    """A lease of the task above."""
    about = (TASK.id, TASK.lease_token or 0, TASK.type, TASK.queue, payload, JSON, 1, 1 << 40)
    return Lease(*about, meta, TASK.traceparent, 9, False)


def frame_bytes(told: object) -> int:
    """The size of *told* in a frame."""
    return len(msgpack.packb(told, default=lambda it: decode_stored(it.payload, it.content_type)))


def short_of(taken: int) -> int:
    """The largest size limit that is too small for *taken* bytes of MessagePack.

    The limit is measured in bytes of JSON.
    """
    return (taken - 1) * 4 // 9


def is_bounded(given: Lease) -> bool:
    """Whether only one of two equal leases is accepted when two would exceed the frame."""
    taken = frame_bytes([serialize_lease(given), serialize_lease(given)])
    return leases_fitting([given, given], short_of(taken)) == 1


@pytest.mark.parametrize(
    "task",
    [
        TASK,
        TASK._replace(payload=WORST),
        TASK._replace(result=WORST, result_content_type=JSON),
        TASK._replace(progress=WORST, progress_content_type=JSON),
        TASK._replace(error="é" * 10_000),
        TASK._replace(extras=Extras(NOTES)),
        TASK._replace(spec=SPEC._replace(meta=NOTES)),
        TASK._replace(
            spec=SPEC._replace(requires=("日" * 128,) * 32, type="日" * 255), type="日" * 255
        ),
        TASK._replace(
            extras=Extras(key="日" * 255), spec=SPEC._replace(tenant="日" * 128, limits=LIMITS)
        ),
    ],
)
def test_a_task_takes_no_more_than_was_reckoned(task: TaskView) -> None:
    taken = frame_bytes([serialize_task(task), serialize_task(task)])

    assert tasks_fitting([task, task], short_of(taken)) == 1


@pytest.mark.parametrize("given", [lease(WORST), lease(meta=NOTES)])
def test_a_lease_takes_no_more_than_was_reckoned(given: Lease) -> None:
    assert is_bounded(given)


def test_what_was_reported_of_a_run_counts() -> None:
    assert is_bounded(lease()._replace(progress=WORST, progress_content_type=JSON))


@pytest.mark.slow
@given(values, st.sampled_from(Format))
def test_whatever_it_holds_a_lease_takes_no_more_than_was_reckoned(
    value: object, written_in: Format
) -> None:
    given = lease(encode(value, Format.JSON))._replace(
        progress=encode(value, written_in), progress_content_type=written_in.value
    )

    assert is_bounded(given)


def test_what_an_answer_may_have_goes_into_a_frame_at_the_worst() -> None:
    assert RESPONSE_BYTES_MAX * 9 // 4 < FRAME_BYTES_MAX


def test_one_always_fits() -> None:
    assert leases_fitting([lease(), lease()], 1) == 1
    assert tasks_fitting([TASK, TASK], 1) == 1
    assert (leases_fitting([], 1), tasks_fitting([], 1)) == (0, 0)
