"""What a handler needs that serves or trains a model."""

import asyncio
import math
import threading
from dataclasses import dataclass

import pytest

from quorate import Context, Encrypted, batch_task, task

pytestmark = pytest.mark.slow

cache = threading.local()  # As `torch.compile` has one.


@pytest.mark.parametrize(
    ("options", "leaves_state", "count"),
    [
        ({}, False, 1),
        ({}, True, 5),
        ({"keep_thread": True}, True, 1),
        ({"new_thread": True}, False, 5),
    ],
)
@pytest.mark.parametrize("is_batch", [False, True])
def test_threads_are_reused(quorate_cluster, options, leaves_state, count, is_batch):
    threads = []

    def predict(_items: list[int]) -> None:
        threads.append(threading.current_thread())
        if leaves_state:
            cache.graph = 1

    decorator = batch_task("predict", wait=0, **options) if is_batch else task("predict", **options)
    quorate_cluster.serve(handler := decorator(predict))
    for _ in range(5):
        handler.submit(1 if is_batch else [1]).result(timeout=30)

    assert len(set(threads)) == count


def test_keep_thread_needs_a_thread():
    with pytest.raises(TypeError, match="keep_thread=True needs a plain function"):
        task("async", keep_thread=True)(asyncio.sleep)
    with pytest.raises(TypeError, match="both new_thread and keep_thread"):
        task("both", keep_thread=True, new_thread=True)(lambda: None)


@dataclass
class Best:
    best: float
    loss: float


@pytest.mark.parametrize("hint", [None, dict[str, float], Best, Encrypted[Best]])
def test_progress_and_checkpoints_take_nan(quorate_cluster, monkeypatch, hint):
    monkeypatch.setenv("QUORATE_ENCRYPTION_KEYS", f"a:{'1' * 64}")
    numbers, has_class = {"best": math.inf, "loss": math.nan}, hint in (Best, Encrypted[Best])

    @task("train", checkpoint=hint)
    def train(context: Context) -> str:
        if (saved := context.last_checkpoint) is not None:
            return repr(vars(saved) if has_class else saved)
        context.progress(numbers)
        context.checkpoint(Best(**numbers) if has_class else numbers)
        raise ConnectionError

    quorate_cluster.serve(train)
    handle = train.submit()
    quorate_cluster.advance(60)

    assert handle.result(timeout=30) == repr(numbers)
    assert handle.task()["last_progress"] == {"best": "Infinity", "loss": "NaN"}
