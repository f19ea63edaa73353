"""Which parameter gets which value. `tests/upgrade` has generated signatures."""

from __future__ import annotations

import decimal
import functools
import inspect
import rlcompleter
from dataclasses import dataclass
from datetime import date
from typing import Annotated, Any, Literal, Protocol, TypedDict, Unpack

import pydantic
import pytest
from asgiref.sync import async_to_sync

from quorate import Context, batch_task, schedule, task
from quorate.cli.codegen.catalogue import catalogue_of
from quorate.worker.context import NotStarted
from quorate.worker.kept_values import kept
from quorate.worker.schedules import schedules_of
from tests.worker.plain_handlers import add, chat, lengths, multiply, years

CONTEXT = Context()
DAY, TEXT = date(2030, 1, 31), "2030-01-31"
REMEDY = r"If '\w+' is for the context, write @task\(context=True\)"


@dataclass
class EmailContext:
    to: str


class Options(TypedDict):
    day: date


class Filter(pydantic.BaseModel):
    customer: int | None = None
    span: dict | None = pydantic.Field(None, alias="range")


class Unwrapping(Filter):
    def __init__(self, it):
        super().__init__(**it)


class HasAttempt(Protocol):
    attempt: int


Run, Precision = Context, decimal.Context


def handler_with(parameters, **options):
    names = globals() | {"Annotated": Annotated, "Any": Any, "Literal": Literal, "Unpack": Unpack}
    exec(f"def handle({parameters}): return locals()", names)  # noqa: S102
    return task("any", **options)(names["handle"])


def run(handler, data, argument=None):
    return handler.call(CONTEXT, handler.bind(kept(data), argument))


def submit(handler, *args, **kwargs):
    submission = handler.submission(*args, **kwargs)
    return run(handler, submission.data, submission.argument)


@pytest.mark.parametrize(
    ("parameters", "args", "kwargs"),
    [
        ("x, y", (1, 2), {}),
        ("dry_run=False", (), {}),
        ("payload: Any", ({"payload": 1},), {}),
        ("mail: EmailContext", (EmailContext("ann"),), {}),
        ("user_id, for_ever=False", (7,), {}),
        ("user_id, for_ever=False", (), {"user_id": 7}),
        ("_id, force=False", (7,), {}),
        ("mail: EmailContext, urgent: bool = False", (EmailContext("ann"),), {}),
        ("text, *values", ("a", 1), {}),
        ("*args: date, **kwargs: date", (DAY,), {"args": DAY, "kwargs": DAY}),
        ("*args: Unknown, **kwargs: Unknown", (1,), {"a": 2}),
        ("*args: Unpack[tuple[int, date]]", (1, DAY), {}),
        ("**options: Unpack[Options]", (), {"day": DAY}),
    ],
)
def test_a_task_gets_the_arguments_of_a_direct_call(parameters, args, kwargs):
    handler = handler_with(parameters)

    assert submit(handler, *args, **kwargs) == handler(*args, **kwargs)


@pytest.mark.parametrize(
    ("parameters", "data", "expected"),
    [
        ("x, y", {"x": 1, "y": 2}, {"x": 1, "y": 2}),
        ("_ctx, y", 2, {"_ctx": CONTEXT, "y": 2}),
        ("user_id, for_ever=False", 7, {"user_id": 7, "for_ever": False}),
        ("x", 1, {"x": 1}),
        ("x", {"x": 1}, {"x": 1}),
        ("it: str", {"it": "a"}, {"it": "a"}),
        ("it: date | None", {"it": TEXT}, {"it": DAY}),
        ("it: Annotated[Literal['a'], 1]", {"it": "a"}, {"it": "a"}),
        ("it: bytes", {"it": b"a"}, {"it": b"a"}),
        ("it: str | dict", {"it": "a"}, {"it": {"it": "a"}}),
        ("to: EmailContext, /", {"to": {"to": "a"}}, {"to": EmailContext("a")}),
        ("day: Options", {"day": TEXT}, {"day": {"day": DAY}}),
        ("it: Filter", {"it": {"customer": 7}}, {"it": Filter(customer=7)}),
        ("it: Filter | None", {"it": None}, {"it": None}),
        ("it: Options | EmailContext", {"it": {"to": "a"}}, {"it": EmailContext("a")}),
        ("range: Filter", {"range": {}}, {"range": Filter(range={})}),
        ("it: dict", {"it": 7}, {"it": {"it": 7}}),
        ("*rest", [1, 2], {"rest": (1, 2)}),
        ("a=0, *rest", {"rest": [1]}, {"a": 0, "rest": (1,)}),
        ("**more", {"b": 1}, {"more": {"b": 1}}),
        ("a, **more", {"a": 1, "b": 2}, {"a": 1, "more": {"b": 2}}),
        ("a, b=0, **more", {"a": 1, "more": {"b": 2}}, {"a": 1, "b": 2, "more": {}}),
    ],
)
def test_data_from_http_finds_its_parameters_without_a_warning(parameters, data, expected, caplog):
    assert run(handler_with(parameters), data) == expected
    assert not caplog.records


@pytest.mark.parametrize(
    ("parameters", "data", "reason"),
    [
        ("*rest", "text", "rest must be a list, not str"),
        ("**more", 7, "more must be an object, not int"),
        ("a, *rest", [1, 2], "takes an object with a, rest, not list"),
        ("a, **more", {"a": 1, "more": {"a": 2}}, "multiple values for argument 'a'"),
        ("ctx, **more", {"ctx": 1}, "multiple values for argument 'ctx'"),
        ("job, url", "text", REMEDY),
        ("job, url", {"url": "text"}, REMEDY),
        ("job", None, REMEDY),
        ("x, y", {"x": 1}, "argument: 'y'$"),
    ],
)
def test_data_that_does_not_fit_is_refused(parameters, data, reason):
    with pytest.raises(NotStarted, match=reason):
        run(handler_with(parameters), data)


@pytest.mark.parametrize("hint", ["dict", "Any", "Filter | dict", "Unwrapping"])
def test_an_object_that_may_be_the_argument_or_name_it_stays_whole_with_one_warning(hint, caplog):
    handler, data = handler_with(f"ctx, it: {hint}"), {"it": {"customer": 7}}

    assert handler.bind(data, "it") == {"it": data}
    assert not caplog.records
    assert [handler.bind(data), handler.bind(data)] == [{"it": data}] * 2
    assert ["send only the member's value" in each for each in caplog.messages] == [True]


@pytest.mark.parametrize(("parameters", "args"), [("job, url", ["a"]), ("_run: Run", [])])
def test_a_call_that_leaves_out_the_first_parameter_is_refused_with_the_remedy(parameters, args):
    with pytest.raises(TypeError, match=REMEDY):
        handler_with(parameters).submission(*args)
    assert CONTEXT in submit(handler_with(parameters, context=True), *args).values()


@pytest.mark.parametrize(
    "parameters",
    ["context: str, question: str = 'x'", "ctx: dict[str, Any]", "it: decimal.Context"],
)
def test_an_annotation_that_excludes_the_context_is_refused_unless_the_option_decides(parameters):
    with pytest.raises(TypeError, match=r"would get the context, but is annotated .*=False"):
        handler_with(parameters)
    assert not handler_with(parameters, context=False).has_context


@pytest.mark.parametrize("parameters", ["n: int, run: Context = None", "*, run: Context"])
def test_a_context_that_is_not_the_first_parameter_causes_a_warning(parameters):
    with pytest.warns(UserWarning, match="'run' does not get the context: make it the first"):
        handler_with(parameters)


@pytest.mark.parametrize(
    "parameters",
    [
        "ctx: Run | None",
        "ctx: HasAttempt",
        "_: object",
        "ctx: Unknown",
        "n: int = 0, context: decimal.Context = None",
    ],
)
def test_an_annotation_that_agrees_with_the_rule_causes_no_warning(parameters, recwarn, caplog):
    submit(handler_with(parameters))

    assert not [*recwarn, *caplog.records]


def test_a_context_that_is_used_as_a_dict_names_its_attributes():
    with pytest.raises(TypeError, match=r"no key 'job_try'.*`attempt`"):
        CONTEXT["job_try"]
    with pytest.raises(TypeError, match=r"no dict.*`attempt`"):
        CONTEXT.get("job_try")


def decorated(parameters):
    wraps = functools.wraps(handler_with(parameters).function)
    return task("any")(wraps(lambda *args, **kwargs: (args, kwargs)))


@pytest.mark.parametrize(
    ("parameters", "expected"),
    [
        ("pk: int, /, region: str", ((1, "eu"), {})),
        ("pk: int, region: str = 'us'", ((1,), {"region": "eu"})),
        ("pk: int, *, region: str", ((1,), {"region": "eu"})),
    ],
)
def test_a_decorator_gets_the_required_parameters_by_position(parameters, expected):
    assert submit(decorated(parameters), 1, region="eu") == expected


def test_a_decorator_gets_an_only_keyword_parameter_by_name():
    assert submit(decorated("*, pk: int"), pk=1) == ((), {"pk": 1})


def test_a_cache_below_a_handler_tells_its_tasks_apart():
    def double(number: int) -> int:
        return 2 * number

    results = {}
    by_args = functools.wraps(double)(lambda *a, **k: results.setdefault(a, double(*a, **k)))

    for cached in (by_args, functools.cache(double)):
        assert [submit(task("any")(cached), number=number) for number in (1, 2)] == [2, 4]


@pytest.mark.parametrize(
    ("parameters", "kwargs"),
    [("session, pk: int", {}), ("pk: int, session", {}), ("pk: int", {"schema": "acme"})],
)
def test_a_decorator_that_changes_the_parameters_is_explained(parameters, kwargs):
    with pytest.raises((TypeError, UserWarning), match="put @task on a new function"):
        decorated(parameters).submission(1, **kwargs)


@pytest.mark.parametrize(
    ("outer", "inner", "args", "expected"),
    [
        ("pk", "item", (1,), {"pk": 1}),
        ("run, pk, **more", "ctx, item, n", (1, 2), {"run": CONTEXT, "pk": 1, "more": {"n": 2}}),
        ("*args", "a: int, /, b=0, c=0", (1, 2), {"args": (1, 2)}),
        ("pk=0, **more", "item: int", (1,), {"pk": 0, "more": {"item": 1}}),
        ("b, a", "a: int, b", (1, 2), {"a": 1, "b": 2}),
    ],
)
def test_a_wrapper_gets_by_position_only_what_it_cannot_take_by_name(outer, inner, args, expected):
    wrapper = functools.wraps(handler_with(inner).function)(handler_with(outer).function)

    assert submit(task("any")(wrapper), *args) == expected


def test_an_optional_argument_does_not_become_one_of_the_wrapper():
    wrapper = functools.wraps(handler_with("days: int = 1").function)(lambda tenant, **_: tenant)

    with pytest.raises(TypeError, match="tenant"):
        submit(task("any")(wrapper), days=7)


@pytest.mark.parametrize("decorate", [task, task("any"), task("any", context=False)])
def test_an_object_that_hides_an_async_function_is_refused_with_advice(decorate):
    async def fetch(day: date): ...

    with pytest.raises(TypeError, match=r"AsyncToSync hides .* directly on the `async def`"):
        decorate(async_to_sync(fetch))


def test_a_catalogue_has_a_list_and_an_object_for_further_arguments():
    described = catalogue_of({"years": years})["properties"]["years"]["properties"]["arguments"]

    assert described["required"] == ["first"]
    assert [each["type"] for each in described["properties"].values()] == [
        "string",
        "array",
        "object",
    ]


@pytest.mark.parametrize("parameters", ["x, y", "x, y, /", "x, *y"])
def test_a_schedule_names_parameters_of_any_kind(parameters):
    handler = schedule(every=60, arguments={"x": 1, "y": [2]})(handler_with(parameters))

    assert schedules_of([handler])["any"].task.data == {"x": 1, "y": [2]}


def test_a_batch_handler_needs_its_items_as_one_list():
    with pytest.raises(TypeError, match="must take one list"):
        batch_task("any")(lambda *items: items)


@pytest.mark.parametrize("verb", ["delay", "apply_async", "send", "kiq", "enqueue", "s"])
def test_the_verbs_of_other_queues_point_to_submit(verb):
    with pytest.raises(AttributeError, match=rf"no '{verb}': write .*add\.submit\("):
        getattr(add, verb)
    assert verb not in dict(inspect.getmembers(add))


def test_completion_offers_only_what_a_handler_has():
    offered = rlcompleter.Completer({"add": add}).attr_matches("add.")

    assert [each for each in offered if not hasattr(add, each.strip("()").split(".")[1])] == []


@pytest.mark.slow
def test_a_cluster_runs_plain_functions_in_every_way(quorate_cluster):
    quorate_cluster.serve(add, multiply, years, lengths, chat)

    handles = [multiply.submit(2, 3), years.submit(DAY, DAY, first=DAY), lengths.submit("ab")]
    handles.append(chat.inbox("a", "b").send("message", "c"))

    assert [each.result(timeout=60) for each in handles] == [6, [2030] * 3, 2, ["a", "b", "c", 3]]
    assert [each.arguments for each in quorate_cluster.submitted(add)] == [{"x": 1, "y": 2}]


@pytest.mark.parametrize("empty", [{}, []])
@pytest.mark.parametrize(
    "parameters",
    [
        "",
        "dry_run: bool = True",
        "dry_run=True",
        "*, dry_run: Annotated[bool, 'a note'] = True",
        "days: int | None = None",
        "mode: Literal['fast', 'safe'] = 'safe'",
        "day: date = DAY",
        "dry_run=True, days=30",
        "context, dry_run: bool = True",
    ],
)
def test_an_empty_container_is_no_data_for_a_default_that_cannot_hold_it(parameters, empty):
    assert handler_with(parameters).bind(empty) == {}


@pytest.mark.parametrize("empty", [{}, []])
@pytest.mark.parametrize(
    ("parameters", "argument"),
    [
        ("it: bool", None),
        ("it: bool = True", "it"),
        ("it: list[int] | None = None", None),
        ("it: Filter | None = None", None),
        ("it: Any = True", None),
        ("it=(1, 2)", None),
        ("context, it=None", None),
    ],
)
def test_an_empty_container_is_a_value_wherever_it_may_be_meant(parameters, argument, empty):
    assert handler_with(parameters).bind(empty, argument) == {"it": empty}
