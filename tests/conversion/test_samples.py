"""What pydantic writes as JSON and reads back equal arrives equal. Nothing changes in silence."""

import inspect
import pathlib
import socket
import warnings
from contextlib import chdir
from functools import partial
from itertools import count
from typing import Annotated, get_origin

import pydantic
import pytest
import sqlmodel
from pydantic._internal._generate_schema import GenerateSchema

from quorate import BlockingClient, Context, RequestRefused, Signal, TaskFailed, task
from quorate.testing.cluster import MemoryCluster
from tests.conversion.samples import BY_LIBRARY, EXTRA_MODULES, SAMPLES, STANDARD, cases_of
from tests.waiting import until

pytestmark = pytest.mark.slow

# Exports that annotate no value, and do not change how one is written or read.
NO_TYPES = {
    "pydantic": """
        ModelWrapValidatorHandler BaseConfig Extra validate_call PydanticErrorCodes validate_email
        parse_obj_as schema_of schema_json_of TypeAdapter __version__ VERSION GetJsonSchemaHandler
        SerializationInfo ValidatorFunctionWrapHandler FieldSerializationInfo
        SerializerFunctionWrapHandler
    """,
    "extra": """
        color.RGBA country.CountryInfo language_code.LanguageInfo mime_types.MimeTypeInfo
        pendulum_dt.DateTimeSettings timezone_name.TimeZoneNameSettings
    """,
    "sqlmodel": "Session",
}
# What the released manual says of values that pydantic treats otherwise.
AS_DOCUMENTED = {
    # "In a union with `str`, a string stays a string."
    "standard.datetime.datetime | str": "datetime arrives as str",
    # Values are "converted to the handler's annotations", and this one is a subclass of `float`.
    "extra.coordinate.Longitude": "13.4",
}
# The gate tries the types that begin like this.
TYPES_IN_GATE = ("standard.", "sqlmodel.", "pydantic.Alias", "pydantic.Secret", "extra.coordinate.")
numbers = count()


def exports():
    for name in pydantic.__all__:
        each = getattr(pydantic, name)
        if not (isinstance(each, type) and issubclass(each, Exception)):
            yield "pydantic", name
    for short, module in EXTRA_MODULES.items():
        for name, each in vars(module).items():
            is_own_class = isinstance(each, type) and each.__module__ == module.__name__
            if name[0] != "_" and (is_own_class or get_origin(each) is Annotated):
                yield "extra", f"{short}.{name}"
    for name, each in vars(sqlmodel).items():
        home = "" if inspect.ismodule(each) else getattr(each, "__module__", "")
        if home.startswith("sqlmodel.") and not home.startswith("sqlmodel.sql."):  # That is SQL.
            yield "sqlmodel", name


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_each_export_has_a_sample():
    missing = [
        (library, name)
        for library, name in exports()
        if name not in (*BY_LIBRARY[library], *NO_TYPES[library].split())
    ]

    assert missing == []


def test_each_standard_type_that_pydantic_supports_has_a_sample():
    supported = {*GenerateSchema._handlers, *GenerateSchema._generic_handlers}
    sampled = {get_origin(hint) or hint for hint, *_ in STANDARD}

    # The first is among pydantic's exports, and the second has instances only on Windows.
    assert supported - sampled == {pydantic.MISSING, pathlib.WindowsPath}


@pytest.fixture(scope="module", autouse=True)
def _beside_a_socket(tmp_path_factory):
    with chdir(tmp_path_factory.mktemp("samples")), socket.socket(socket.AF_UNIX) as bound:
        bound.bind("socket")
        yield


@pytest.fixture(scope="module")
def cluster():
    with MemoryCluster() as cluster:
        yield cluster


@pytest.fixture(scope="module")
def client(cluster):
    with BlockingClient(cluster.url) as client:
        yield client


def is_tried(case, way, *, is_thorough):
    """Steps and signals are costly. They nest values as results do, so two places are enough."""
    if way in ("step", "signal"):
        return is_thorough and case.place.startswith(("alone", "model"))
    return is_thorough or case.place.startswith(("alone", "model"))


def ways_of(case):
    """For each way of a value: a handler, and a function that sends it and returns what arrives."""
    hint, value, seen = case.hint, case.value, []
    signal = Signal[hint]("the_place")

    async def takes(the_place: hint):
        seen.append(the_place)

    async def gives() -> hint:
        return value

    async def steps(context: Context):
        arrived = await context.step("the_place", gives)
        str(arrived)  # For a placeholder, this fails the task.
        seen.append(arrived)

    async def waits(context: Context):
        seen.append(await context.signal(signal))

    gives.__qualname__ = f"gives{next(numbers)}"  # Each function is warned of only once.

    def seen_by(handle):
        handle.result(timeout=60)
        return seen.pop()

    def seen_unless_stopped(handle):
        until(lambda: handle.status() not in ("pending", "processing"))
        if "steps_changed" in (error := handle.task()["error"] or ""):
            handle.cancel(force=True)
            raise TypeError(error)
        return seen_by(handle)

    def signalled(handle):
        handle.signal(signal, value)
        return seen_by(handle)

    def handler(function):
        return task(f"t{next(numbers)}", context=function in (steps, waits))(function)

    return {
        "argument": (handler(takes), lambda submit: seen_by(submit(value))),
        "result": (handler(gives), lambda submit: submit().result(timeout=60)),
        "step": (handler(steps), lambda submit: seen_unless_stopped(submit())),
        "signal": (handler(waits), lambda submit: signalled(submit())),
    }


def fault_of(case, send, caplog):
    caplog.clear()
    with warnings.catch_warnings(record=True, action="always") as warned:
        try:
            arrived = send()
        except (TypeError, RequestRefused, TaskFailed) as error:
            has_place = "the_place" in str(error) or "the result" in str(error)
            return None if has_place and not case.survives else f"refused: {error}"
    said = [*(str(each.message) for each in warned), *caplog.messages]
    said = [each for each in said if "the_place" in each or "the result" in each]
    if arrived == case.value:
        return f"a false alarm: {said}" if said and case.survives else None
    if not all(hasattr(arrived, name) for name in getattr(arrived, "__private_attributes__", ())):
        return None  # A step's result does not keep one that was set, and reading it raises.
    # A result is still stored, but with a warning.
    return None if said and not case.survives else f"{case.value!r} arrived as {arrived!r} {said}"


@pytest.mark.timeout(120)
@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize(
    ("name", "is_thorough"),
    [
        *(pytest.param(n, False, id=n) for n in SAMPLES if n.startswith(TYPES_IN_GATE)),
        *(pytest.param(n, True, id=f"all-{n}", marks=pytest.mark.long) for n in SAMPLES),
    ],
)
def test_a_value_arrives_equal_if_it_survives_pydantics_json(
    cluster, client, name, is_thorough, caplog
):
    ways = [
        (case, way, handling)
        for case in cases_of(name)
        for way, handling in ways_of(case).items()
        if is_tried(case, way, is_thorough=is_thorough)
    ]

    cluster.stop_workers()
    cluster.serve(*(handler for _, _, (handler, _) in ways))
    faults = [
        f"{case.place}, as {way}: {fault}"
        for case, way, (handler, send) in ways
        if (fault := fault_of(case, partial(send, partial(client.submit, handler)), caplog))
    ]

    if name in AS_DOCUMENTED:
        faults = [each for each in faults if AS_DOCUMENTED[name] not in each.partition(": ")[2]]
    assert not faults, "\n".join(faults)
