"""`@task` without a name, and handlers without a context."""

from __future__ import annotations

import inspect
import subprocess
import sys
from typing import Annotated, Any

import pytest

from quorate import BlockingClient, Context, Handler, TaskFailed, task
from quorate.testing.cluster import MemoryCluster


@task
def welcome(address: str) -> str:
    return f"Hello {address}"


@task(max_attempts=1)
async def divide(number: int, by: int = 1) -> float:
    return number / by


@task(process=True)
def double(number: int) -> int:
    return 2 * number


@task
def tick() -> str:
    return "tock"


class Run(Context):
    pass


def test_the_type_is_named_after_the_module_and_the_function():
    assert (welcome.name, divide.name) == (f"{__name__}.welcome", f"{__name__}.divide")


@pytest.mark.slow
@pytest.mark.parametrize("start", [["shop/work.py"], ["-m", "shop.work"]])
def test_a_script_names_its_types_as_the_worker_that_imports_it_does(tmp_path, start):
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/__init__.py").touch()
    source = "from quorate import task\n@task\ndef ship(): ...\nprint(ship.name)"
    (tmp_path / "shop/work.py").write_text(source)

    printed = subprocess.check_output([sys.executable, *start], cwd=tmp_path, text=True, timeout=60)

    assert printed == "shop.work.ship\n"


def test_a_nested_function_needs_a_name():
    def inner() -> None: ...

    with pytest.raises(TypeError, match=r'inner.* needs a name: write @task\("name"\)'):
        task(inner)


@pytest.mark.parametrize(
    ("name", "annotation", "has_context"),
    [
        ("first", inspect.Parameter.empty, False),
        *(("first", each, False) for each in (Any, object, "Any", "typing.Any", "'object'")),
        *(("first", each, True) for each in (Context, Run, Context | None, "quorate.Context")),
        ("first", Annotated[Context, "a note"], True),
        *((each, "Unknown", True) for each in ("context", "ctx", "_", "_context", "_ctx")),
        *((each, inspect.Parameter.empty, False) for each in ("_run", "job_ctx", "self")),
        *(("first", each, False) for each in (int, "Unknown", dict[str, Any], "list[object]")),
    ],
)
def test_the_first_parameter_is_the_context_only_by_its_name_or_annotation(
    name, annotation, has_context
):
    def function(first): ...

    kind = inspect.Parameter.POSITIONAL_OR_KEYWORD
    parameter = inspect.Parameter(name, kind, annotation=annotation)
    function.__signature__ = inspect.Signature([parameter])

    assert task("a")(function).has_context is has_context


def test_the_option_context_overrides_the_rule():
    @task("a", context=False)
    def data(first):
        return first

    @task("b", context=True)
    def run(first: int):
        return first

    context = Context()
    assert data.call(context, data.bind(5)) == 5
    assert run.call(context, run.bind(None)) is run(context=context) is context


def test_an_argument_for_the_parameter_of_the_context_is_explained():
    @task("a")
    def add(_, right): ...

    with pytest.raises(TypeError, match=r"'_' gets the context: .* @task\(context=False\)"):
        add.submission(1, 2)


def test_the_option_bind_of_celery_is_explained():
    with pytest.raises(TypeError, match="make `context: Context` the first parameter"):
        task(bind=True)


def logged(function):
    return lambda *args, **kwargs: function(*args, **kwargs)  # noqa: PLW0108


@pytest.mark.parametrize("name", [None, "a"])
def test_a_decorator_that_hides_the_parameters_is_explained(name):
    with pytest.raises(TypeError, match=r"wraps: give it @functools\.wraps"):
        task(name)(logged(welcome.function))


def test_such_a_decorator_works_with_the_option_context():
    handler, context = task("a", context=True)(logged(lambda *given: given)), Context()

    assert handler.call(context, handler.bind(handler.encode(1, 2))) == (context, 1, 2)


def test_a_method_needs_its_instance():
    class Mailer:
        def send(self, to): ...

    with pytest.warns(UserWarning, match="is a method, but a task has no instance"):
        task("a")(Mailer.send)
    assert task("a")(Mailer().send).encode("ann") == {"to": "ann"}


def test_calling_a_handler_without_a_context_just_runs_it():
    assert welcome(address="World") == "Hello World"


@pytest.mark.slow
def test_workers_run_all_kinds_of_handlers_without_a_context():
    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        cluster.serve(welcome, divide, double, tick)
        calls = [welcome.submission("a"), divide.submission(6, by=4), double.submission(2)]
        handles = client.submit_many([*calls, tick.submission()])

        assert [each.result(timeout=60) for each in handles] == ["Hello a", 1.5, 4, "tock"]
        with pytest.raises(TaskFailed, match="ZeroDivisionError"):
            client.submit(divide, 1, 0).result(timeout=60)


def test_a_handler_that_is_made_without_a_context_gives_its_first_parameter_the_data():
    handler = Handler("echo", lambda context: context, {}, has_context=False)

    assert handler.reading.object_parameter == "context"
    assert handler.call(Context(), handler.bind(handler.submission(7).data)) == 7
