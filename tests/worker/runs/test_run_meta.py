"""`context.meta` is a dict in every way, and a change of it gives a warning."""

import copy
import json
import pickle
import warnings

import pytest

from quorate import Context, task
from quorate.worker.runs.run_meta import RunMeta

pytestmark = pytest.mark.slow


def write(context: Context) -> list[str]:
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        context.meta["progress"] = 50
    return [f"{each.filename}: {each.message}" for each in caught]


on_thread = task("on_thread")(write)


@task(process=True)
def in_process(context: Context) -> list[str]:
    return write(context)


@pytest.mark.parametrize("handler", [on_thread, pytest.param(in_process, marks=pytest.mark.slow)])
def test_a_write_warns_at_its_line_and_points_to_progress(quorate_cluster, handler):
    quorate_cluster.serve(handler)

    (warning,) = handler.submit().result()

    assert warning.startswith(f"{__file__}: a change of context.meta is not stored")
    assert "context.progress(" in warning


@pytest.mark.parametrize(
    ("method", "arguments"),
    [
        ("__setitem__", ("a", "2")),
        ("__delitem__", ("a",)),
        ("__ior__", ({"b": "2"},)),
        ("clear", ()),
        ("pop", ("a",)),
        ("popitem", ()),
        ("setdefault", ("b", "2")),
        ("update", ({"b": "2"},)),
    ],
)
def test_each_change_warns_and_is_made(method, arguments):
    meta, plain = RunMeta(a="1"), {"a": "1"}

    with pytest.warns(UserWarning, match="context.progress"):
        result = getattr(meta, method)(*arguments)

    assert (result, meta) == (getattr(plain, method)(*arguments), plain)


@pytest.mark.filterwarnings("error")
def test_reads_and_changes_of_copies_give_no_warning():
    meta = RunMeta(a="1")
    copies = [meta.copy(), meta | {}, copy.copy(meta), copy.deepcopy(meta)]

    for each in (*copies, pickle.loads(pickle.dumps(meta))):  # noqa: S301
        each["b"] = "2"

    assert (meta.pop("b", None), json.dumps(meta)) == (None, '{"a": "1"}')


def test_it_can_be_passed_on_as_any_dict(quorate_cluster):
    @task("echo")
    def echo(context: Context, given: dict[str, str], untyped):
        return [given, untyped, context.meta]

    @task("pass_on")
    def pass_on(context: Context) -> dict[str, str]:
        meta = context.meta
        context.progress(meta)
        context.checkpoint(meta)
        context.emit(meta)
        assert context.step("save", lambda: meta).result() == meta
        assert echo.using(meta=meta).submit(meta, meta).result() == [meta] * 3
        return meta

    quorate_cluster.serve(echo, pass_on)

    assert pass_on.using(meta={"a": "1"}, max_attempts=1).submit().result() == {"a": "1"}
