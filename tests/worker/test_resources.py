"""Resources and middleware: how workers find them, and what handlers of each kind get."""

from __future__ import annotations

import asyncio
import sys
from contextlib import asynccontextmanager, contextmanager
from types import ModuleType
from unittest.mock import Mock

import pytest
from sqlalchemy.ext.asyncio import AsyncSession
from sqlalchemy.orm import Session

from quorate import Client, Context, TaskFailed, Worker, WorkerSettings, middleware, resource, task
from quorate.base.errors import ConfigurationError, ResourceFailed
from quorate.worker.loading.handlers import load_handlers, surroundings_in
from quorate.worker.runs import open_resources
from tests.worker import surrounded_handlers
from tests.worker.surrounded_handlers import (
    database,
    in_process,
    on_loop,
    on_thread,
    pool,
    translate,
)
from tests.worker.test_executor import Begun, broken, double
from tests.worker.working import working

SEEN = {
    "pool is local": True,
    "database": "Connection",
    "middleware is local": True,
    "task is current": True,
    "left behind": "nothing",
}


@pytest.fixture
def notes(tmp_path, monkeypatch):
    path = tmp_path / "notes"
    path.touch()
    monkeypatch.setenv(surrounded_handlers.NOTES_VARIABLE, str(path))
    return lambda: path.read_text().splitlines()


def worker_of(url, *resources):
    return Worker([double], WorkerSettings(urls=url), resources=resources)


@pytest.mark.slow
@pytest.mark.parametrize("handler", [on_loop, on_thread, in_process], ids=lambda one: one.name)
async def test_each_run_has_resources_middleware_and_variables_of_its_own(
    quorate_cluster, notes, handler
):
    url = quorate_cluster.url
    surroundings = {"resources": [database, pool], "middleware": [translate]}

    async with Client(url) as client, working(url, handler, slots=1, **surroundings):
        handles = [await client.submit(handler, each) for each in (None, None, "key")]
        results = [await each.result(timeout=60) for each in handles[:2]]
        with pytest.raises(TaskFailed, match="no such thing: 'key'"):
            await handles[2].result(timeout=60)

    assert results == [SEEN, SEEN]
    of_process = ["open pool", "open database", "close database", "close pool"] * handler.in_process
    assert notes() == ["open database", "open pool", *of_process, "close pool", "close database"]


async def test_a_resource_that_cannot_be_opened_ends_the_worker_and_is_named(
    quorate_cluster, notes, caplog
):
    @resource
    def model():
        yield {}["weights"]

    with pytest.raises(
        ResourceFailed, match=r"\.model could not be opened: KeyError: 'weights'"
    ) as failed:
        await worker_of(quorate_cluster.url, database, model, pool).run()

    assert "If this worker does not need it, move the resource" in str(failed.value)
    assert notes() == ["open database", "close database"]
    assert 'yield {}["weights"]' in caplog.text


async def test_a_resource_whose_background_task_fails_ends_the_worker(quorate_cluster):
    async def relay():
        await worker.joined()
        raise OSError

    @resource
    async def relaying():
        async with asyncio.TaskGroup() as group:
            group.create_task(relay())
            yield

    worker = worker_of(quorate_cluster.url, relaying)

    with pytest.raises(ResourceFailed, match=r"\.relaying failed: ExceptionGroup"):
        await worker.run()


async def test_a_worker_stops_while_a_resource_hangs_in_opening(quorate_cluster, notes):
    @resource
    async def hanging():
        worker.stop()
        yield await asyncio.Event().wait()

    worker = worker_of(quorate_cluster.url, database, hanging)

    await worker.run()

    assert notes() == ["open database", "close database"]


async def test_resources_that_do_not_close_well_keep_no_other_open(caplog):
    @resource
    async def hanging():
        yield
        monkeypatch.undo()
        await asyncio.Event().wait()

    @resource
    def failing():
        yield
        raise OSError

    closed = []

    @resource
    def first():
        yield
        closed.append("first")

    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(open_resources, "CLOSE_SECONDS", 0.01)
        resources = open_resources.WorkerResources([first, failing, hanging], on_failure=print)
        async with resources:
            await resources.open()

    assert closed == ["first"]
    assert ".hanging did not close within" in caplog.text
    assert ".failing could not be closed" in caplog.text


@pytest.mark.slow
async def test_a_replaced_resource_is_not_opened_in_the_worker_or_its_processes(
    quorate_cluster, notes
):
    url = quorate_cluster.url
    surroundings = {"resources": {database: "fake", pool: 0}, "middleware": [translate]}

    async with Client(url) as client, working(url, on_loop, in_process, **surroundings):
        seen = await (await client.submit(on_loop)).result(timeout=60)
        with pytest.raises(TaskFailed, match=r"\.pool is replaced"):
            await (await client.submit(in_process.using(max_attempts=1))).result(timeout=60)

    assert (seen["database"], notes()) == ("str", [])


async def test_a_function_that_is_a_context_manager_already_can_be_a_resource():
    @resource
    @contextmanager
    def plain():
        yield 1

    @resource
    @asynccontextmanager
    async def awaited():
        yield 2

    async with open_resources.WorkerResources([plain, awaited], on_failure=print) as resources:
        await resources.open()

    assert resources.values == {plain: 1, awaited: 2}


def test_a_context_of_a_test_has_the_resources_that_it_is_given():
    context = Context(resources={pool: "fake"})

    assert context.get(pool) == "fake"
    with pytest.raises(LookupError, match=r"\.database is not open"):
        context.get(database)


def test_a_worker_finds_what_its_modules_and_those_of_its_handlers_have_or_offer(monkeypatch):
    class Relay:
        def __quorate_resource__(self):
            self.offered = resource(lambda: (yield))
            return self.offered

    class Lazy:
        def __getattribute__(self, name):
            raise AssertionError(name)

    main, setup = ModuleType("main_of_app"), ModuleType("setup_of_app")
    relay = Relay()
    vars(main).update(on_loop=on_loop, lazy=Lazy(), Relay=Relay, relay=relay)
    vars(setup).update(relay=relay, pool=pool, translate=translate)
    for module in (main, setup):
        monkeypatch.setitem(sys.modules, module.__name__, module)
    names = [main.__name__, setup.__name__]

    found = surroundings_in(names, load_handlers(names).values())

    assert (found.resources, found.middleware) == ([database, pool, relay.offered], [translate])


async def test_middleware_cannot_suppress_an_exception_or_hide_it_from_other_middleware():
    seen = []

    @middleware
    def outer(_context):
        try:
            yield
        except ValueError as error:
            seen.append(str(error))

    @middleware
    def inner(_context):
        try:
            yield
        except ValueError:
            seen.append("inner")

    outcome = await Begun(broken, "no luck", middleware=[outer, inner]).outcome()

    assert (outcome.error, seen) == ("ValueError: no luck", ["inner", "no luck"])
    assert outcome.exception["traceback"].count("File ") == 1


async def test_middleware_that_returns_before_its_yield_fails_the_run():
    @middleware
    def only_mail(context):
        if context.type == "mail":
            yield

    outcome = await Begun(double, 2, middleware=[only_mail]).outcome()

    assert "so the handler has not run: yield to let it run, or raise" in outcome.error


async def test_middleware_that_exits_ends_its_task_alone():
    @middleware
    def exits(_context):
        yield sys.exit(3)

    outcome = await Begun(on_loop, None, middleware=[exits]).outcome()

    assert outcome.error == "HandlerExitedError: sys.exit(3)"


def test_middleware_that_a_process_cannot_import_is_refused_at_once():
    nested = middleware(lambda _context: (yield))

    with pytest.raises(ConfigurationError, match="cannot import the middleware"):
        Worker([in_process], WorkerSettings(urls="http://127.0.0.1:1"), middleware=[nested])


async def _async_generator(_context):
    yield


@pytest.mark.parametrize(
    ("decorator", "function", "message"),
    [
        (resource, lambda: 1, "must be a generator"),
        (resource, lambda _context: (yield), "must not need arguments"),
        (middleware, lambda _context: 1, "must `yield`"),
        (middleware, lambda: (yield), "must take only the context"),
        (middleware, _async_generator, "is async"),
    ],
)
def test_a_function_of_the_wrong_form_is_refused(decorator, function, message):
    with pytest.raises(TypeError, match=message):
        decorator(function)


def test_importing_everything_shadows_no_module():
    names = {}

    exec("from quorate import *", names)  # noqa: S102

    assert names["task"] is task
    assert not {"resource", "middleware"} & names.keys()


def test_importing_everything_leaves_the_queue_of_the_standard_library():
    names = {}

    exec(  # noqa: S102
        "from queue import Queue; from quorate import *; from quorate import Queue as Ours",
        names,
    )

    assert (names["Queue"].__module__, names["Ours"]("images").name) == ("queue", "images")


def yielding(value):
    @resource
    def sessions():
        yield value

    return sessions


@pytest.mark.parametrize("kind", [Session, AsyncSession, type("OwnSession", (Session,), {})])
async def test_a_session_that_runs_would_share_is_refused(quorate_cluster, kind):
    with pytest.raises(ResourceFailed, match=r"yields a database session.*yield a sessionmaker"):
        await worker_of(quorate_cluster.url, yielding(kind())).run()


@pytest.mark.parametrize(("value", "slots"), [(Session(), 1), (Mock(spec=Session), 4)])
async def test_a_session_may_serve_one_slot_and_a_mock_any(quorate_cluster, value, slots):
    sessions = yielding(value)

    @task("uses")
    def uses(context: Context) -> bool:
        return context.get(sessions) is value

    async with (
        Client() as client,
        working(quorate_cluster.url, uses, resources=[sessions], slots=slots),
    ):
        assert await (await client.submit(uses)) is True
