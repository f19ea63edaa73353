"""The page on models, on the CPU. PyTorch is large, so install it yourself for this test."""

import sys
from types import ModuleType

import pytest

from quorate import middleware
from tests.manual.pages import code

pytestmark = pytest.mark.long


def test_a_training_goes_on_from_its_checkpoint_and_the_model_serves(
    quorate_cluster, tmp_path, monkeypatch
):
    pytest.importorskip("torch", reason="PyTorch takes gigabytes")
    serving, training, epochs = ModuleType("serving"), ModuleType("training"), []
    monkeypatch.chdir(tmp_path)
    for module, text in zip((serving, training), code("docs/guide/models.md"), strict=True):
        monkeypatch.setitem(sys.modules, module.__name__, module)
        exec(text, vars(module))  # noqa: S102 - The code is our own.

    @middleware
    def fails_once(context):
        def on_progress(value):
            epochs.append(value["epoch"])
            if len(epochs) == 20:
                raise MemoryError

        context.on_progress = on_progress
        yield

    quorate_cluster.serve(training.train, middleware=[fails_once])
    handle = training.train.submit(60)
    quorate_cluster.run_until_idle()
    assert handle.result() < 1e-6
    assert epochs == list(range(1, 61))

    quorate_cluster.stop_workers()
    quorate_cluster.serve(serving.predict)
    handles = [serving.predict.submit([number, 1.0]) for number in range(100)]
    assert [round(each.result(timeout=60)) for each in handles] == list(range(1, 101))
