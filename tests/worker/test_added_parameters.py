"""A parameter with a default does not change what a task's data means."""

from dataclasses import dataclass

import pytest
from dependency_injector import containers, providers
from dependency_injector.wiring import Provide, inject

from quorate import BlockingClient, Context, task
from quorate.cli.checking.judging import judge_data
from quorate.cli.checking.local_run import Program
from quorate.cli.commands.cells import Notation
from quorate.cli.commands.rows import Rows
from quorate.worker.context import NotStarted


@dataclass
class Order:
    number: int = 0


class Store:
    name = "the store"


class Container(containers.DeclarativeContainer):
    store = providers.Singleton(Store)
    region = providers.Object("eu")


def handler_with(parameters):
    names = {"Order": Order}
    exec(f"def handle({parameters}): return it", names)  # noqa: S102
    return task("any", context=False)(names["handle"])


def findings_for(handler, data):
    found = judge_data(Program({"any": handler}), {"type": "any", "data": data})
    return [each.kind for each in found]


@pytest.mark.parametrize("added", ["", ", language='en'", ", *, language='en', pages=1"])
@pytest.mark.parametrize(
    ("parameter", "data", "expected"),
    [
        ("it", 7, 7),
        ("it: int", "7", 7),
        ("it: int = 30", 0, 0),
        ("it: int = 30", None, 30),
        ("it: int | None", None, None),
        ("it: list[int]", [1, 2], [1, 2]),
        ("it: dict", {"id": "a", "meta": {}}, {"id": "a", "meta": {}}),
        ("it: Order", {"number": 7}, Order(7)),
        ("it: Order", {}, Order()),
    ],
)
def test_data_without_names_goes_to_the_same_parameter(parameter, added, data, expected):
    handler = handler_with(parameter + added)

    assert handler.call(Context(), handler.bind(data)) == expected
    assert findings_for(handler, data) == []


@pytest.mark.parametrize(
    ("parameters", "data"),
    [
        ("it, other", 7),
        ("it: int, language='en'", [7, "de"]),
        ("it: int, language='en'", None),
        ("it, language='en'", {"former_name": 7}),
        ("it: dict, language='en'", {"former_name": {"number": 7}}),
        ("it: dict, language='en'", {"language": "de"}),
        ("it: dict = None, language='en'", {"langauge": "de"}),
    ],
)
def test_data_whose_parameter_is_unclear_is_refused(parameters, data):
    handler = handler_with(parameters)

    with pytest.raises(NotStarted):
        handler.bind(data)
    assert findings_for(handler, data) == ["misfit"]


def test_the_row_of_a_file_still_fills_the_record():
    handler = handler_with("it: Order, language='en'")

    data = Rows(handler, Notation()).data_of({"Number": "7"})

    assert handler.call(Context(), handler.bind(data, "*")) == Order(7)


def test_a_plain_default_is_sent_as_releases_send_it():
    submission = handler_with("it: int = 30").submission()

    assert (submission.data, submission.argument) == (30, "it")


@task
@inject
def name_store(store: Store = Provide[Container.store]) -> str:
    return store.name


@task
@inject
async def name_region(region: str = Provide[Container.region]) -> str:
    return region


@task
@inject
def index(number: int, store: Store = Provide[Container.store]) -> str:
    return f"{number} in {store.name}"


def test_the_worker_fills_injected_parameters(quorate_cluster):
    Container().wire(modules=[__name__])
    quorate_cluster.serve(name_store, name_region, index)

    with BlockingClient() as client:
        handles = [name_store.submit(), name_region.submit(), client.submit(index.name, 7)]
        results = [each.result(timeout=60) for each in handles]

    assert results == ["the store", "eu", "7 in the store"]
