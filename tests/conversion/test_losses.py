"""An argument that its annotation does not bring back is refused. Such a result is logged."""

import dataclasses
import os
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Mapping
from datetime import date, datetime
from decimal import Decimal
from enum import StrEnum
from inspect import Parameter
from pathlib import Path
from types import MappingProxyType
from typing import Annotated, Any, TypedDict
from uuid import UUID

import pydantic
import pytest
from django.utils.datastructures import CaseInsensitiveMapping, MultiValueDict
from django.utils.safestring import SafeString
from hypothesis import given, settings
from hypothesis import strategies as st
from multidict import CIMultiDict, MultiDict

from quorate import Context, Encrypted, Signal, batch_task, task, webhook
from quorate.client.signals import as_sent
from quorate.conversion.annotations import READ_BACK_MAX, Annotation
from quorate.conversion.values import plain
from quorate.worker.context import NotStarted
from quorate.worker.kept_values import kept_result
from tests.encryption.judge import KEY, VARIABLE

PRICE = Decimal("9.90")
NOTHING = Parameter.empty
Status = StrEnum("Status", "PAID")


@dataclasses.dataclass
class Event:
    day: date
    details: dict[str, Any]


class Mended(pydantic.BaseModel):
    price: Annotated[Any, pydantic.AfterValidator(Decimal)]


class Visit(TypedDict):
    day: date


@dataclasses.dataclass
class Paid(Event):
    cents: int


class User(pydantic.BaseModel):
    avatar: Annotated[str, pydantic.AfterValidator(lambda name: f"/media/{name}")]


EVENT, PAID = Event(date.min, {}), Paid(date.min, {}, 2)


def test_submit_refuses_an_argument_that_would_arrive_changed():
    @task("bill")
    def bill(price): ...

    with pytest.raises(TypeError) as refused:
        bill.submission({"net": PRICE})

    assert str(refused.value) == (
        "bill: price cannot be sent: in net, Decimal arrives as str. Annotate it with Decimal, as a"
        " parameter or a field of a dataclass"
    )


@pytest.mark.parametrize(
    ("hint", "value", "message"),
    [
        (NOTHING, PRICE, "Decimal arrives as str. Annotate it with Decimal"),
        (NOTHING, Path("a"), "Annotate it with Path"),
        (NOTHING, ((1, PRICE),), "in 0.1, Decimal arrives as str"),
        (NOTHING, os.terminal_size((1, 2)), "terminal_size arrives as list"),
        (NOTHING, Status.PAID, "Status arrives as str"),
        (Any, Event(date.min, {}), "Event arrives as dict. Annotate it with Event"),
        (list, [1, date.min], r"in 1, date arrives as str. Annotate the items with date"),
        (list[float], [PRICE], "in 0, Decimal arrives as str"),
        (list[int] | None, [1, "2"], "in 1, int is annotated, but str is sent"),
        (list[str], "abc", "list is annotated, but str is sent"),
        (int, 1.5, "int is annotated, but float is sent"),
        (str, None, r"or annotate str \| None"),
        (dict, {1: 2}, r"Annotate it with dict\[int, …\]"),
        (dict, Event(date.min, {}), "in day, date arrives as str"),
        (list[Event], [Event(date.min, {"a": {1}})], "in 0.details.a, set arrives as list"),
        (Event, {"day": date.min, "details": {"a": PRICE}}, "in details.a, Decimal"),
        (UUID | str, UUID(int=1), "UUID arrives as str. Remove str from the union"),
        (list[Visit], [{"day": date.min, "x": 1}], "'x' is dropped. Declare it in Visit"),
        (Event | None, vars(PAID), "'cents' is dropped. Declare it in Event"),
        (str, SafeString("<b>"), "SafeString arrives as str, which templates escape"),
        (dict, {"body": SafeString("<b>")}, "in body, SafeString arrives as str"),
        (NOTHING, defaultdict(int), "defaultdict arrives as dict"),
        (Event, Event(date.min, {"a": Counter("a")}), "in details.a, Counter arrives as dict"),
        (Mapping[str, str], CaseInsensitiveMapping({"X-Event": "a"}), "keys are case-sensitive"),
        (dict[str, str] | None, CIMultiDict(etag="a"), "look keys up in lower case"),
        (dict, MultiValueDict({"tag": ["1", "2"]}), r"only one value .* it\.getlist\(key\)"),
        (NOTHING, [MultiDict([("a", "1"), ("a", "2")])], r"in 0, MultiDict .* it\.getall"),
        (pydantic.Base64Bytes, b"aGk=", "looks as if it were encoded already"),
        (pydantic.Json, r'{"a": "\u00e4"}', "looks as if it were encoded already"),
    ],
)
def test_a_refusal_names_the_place_and_what_helps(hint, value, message):
    with pytest.raises(TypeError, match=message):
        Annotation(hint, owner="it").write(value)


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (NOTHING, {"a": [1, 1.5, None, b"", OrderedDict(b=True)]}),
        (NOTHING, {"rows": [(1, 2)]}),
        (int, "5"),
        (dict, MultiValueDict({"tag": ["1"]})),
        (Mapping[str, int], MappingProxyType({"a": 1, "A": 2})),
        (str, Status.PAID),
        (str, "".join(SafeString("<b>"))),
        (dict[str, int], Counter("a")),
        (Counter[str], Counter("a")),
        (defaultdict[str, int], defaultdict(int, a=1)),
        (Event, vars(EVENT)),
        (Visit | dict[str, int], {"x": 1}),
        (Mended, {"price": "1", "ignored": 1}),
        (float, PRICE),
        (str, UUID(int=1)),
        (list[float], (1, 2.5)),
        (list[int] | list[str], ["a"]),
        (Mended, Mended(price=PRICE)),
    ],
)
def test_a_value_that_arrives_as_annotated_is_sent(hint, value):
    def handle(it: hint):
        return it

    handler = task("any")(handle)
    sent = handler.submission(value)

    assert handler.call(Context(), handler.bind(plain(sent.data), sent.argument))


@pytest.mark.parametrize(
    ("hint", "data", "expected"),
    [
        (int, "5", 5),
        (float, 5, 5),
        (list[int], ["5", 6], [5, 6]),
        (dict[str, float] | None, {"a": "1.5"}, {"a": 1.5}),
        (list[int | str], ["5", 6], ["5", 6]),
        (list[dict], [{"a": [1]}], [{"a": [1]}]),
    ],
)
def test_the_worker_converts_json_types_if_that_loses_nothing(hint, data, expected):
    assert repr(Annotation(hint, owner="it").read(data)) == repr(expected)


@pytest.mark.parametrize(
    ("hint", "data"),
    [
        *((int, each) for each in ("abc", 1.5, None, [1], {})),
        *((list[str], each) for each in ("abc", [None], {"a": "b"})),
        (str, None),
        (bool, 2),
        (dict, [1]),
        (dict[str, list[float]], {"a": ["b"]}),
    ],
)
def test_the_worker_rejects_data_of_another_json_type(hint, data):
    def handle(it: hint): ...

    handler = task("any")(handle)

    with pytest.raises(NotStarted, match="any: it must be"):
        handler.call(Context(), handler.bind(data, "it"))


@pytest.mark.parametrize(
    ("hint", "usual", "value", "advice"),
    [
        (Event, EVENT, PAID, "Annotate it with Paid"),
        (list[Event], [EVENT], [EVENT, PAID], "Annotate it with Paid"),
        (User | None, None, User(avatar="a.png"), "leave its own output unchanged"),
        (Visit, {"day": date.min}, {"day": date.min, "x": 1}, "Declare it in Visit"),
        (Event | Paid, EVENT, PAID, None),
    ],
)
def test_a_result_that_changes_is_logged_once_even_after_usual_ones(
    hint, usual, value, advice, caplog
):
    returns = Annotation(hint, owner="it", is_result=True)
    results = [*[usual] * (READ_BACK_MAX + 1), value, value]

    stored = [kept_result(each, returns, 1_000)[0] for each in results]

    assert stored == plain(results)
    assert [advice in each for each in caplog.messages] == ([True] if advice else [])


def test_the_warning_of_an_encrypted_result_shows_no_value(monkeypatch, caplog):
    monkeypatch.setenv(VARIABLE, KEY)

    Annotation(Encrypted[User], owner="it", is_result=True).encrypted(User(avatar="secret"))

    assert "arrives changed" in caplog.text
    assert "secret" not in caplog.text


def test_a_signal_is_refused_too():
    with pytest.raises(TypeError, match="the signal 'offer' cannot be sent: in price, Decimal"):
        as_sent(Signal[dict]("offer"), {"price": PRICE})


def test_a_checkpoint_is_refused_too_but_output_is_only_logged(caplog):
    reports = task("any", checkpoint=dict, output=dict)(lambda: None).reports

    with pytest.raises(TypeError, match="the checkpoint cannot be sent: in price, Decimal"):
        reports.write("checkpoint", {"price": PRICE})
    assert plain(reports.write("output", {"price": PRICE})) == {"price": "9.90"}
    assert "the output of 'any': in price, Decimal arrives as str" in caplog.text


def test_a_webhook_takes_what_has_a_form_in_json():
    hook = webhook("paid", url="http://localhost/", secrets=[f"whsec_{'A' * 32}"])

    assert plain(hook.submission({"price": PRICE}).data) == {"price": "9.90"}


def test_messages_show_no_key_of_an_encrypted_value(monkeypatch):
    monkeypatch.setenv(VARIABLE, KEY)
    annotation = Annotation(Encrypted[dict], owner="it")

    with pytest.raises(TypeError, match=r"^Decimal arrives as str"):
        annotation.write({"secret": PRICE})
    with pytest.raises(OverflowError, match=r"^an integer of 71 bits"):
        annotation.write({"secret": 2**70})


def test_the_worker_logs_once_that_a_result_changes(quorate_cluster, caplog):
    @batch_task("many", wait=0)
    def many(items: list[int]) -> list[Any]:
        return [date.min for _ in items]

    @task("flow")
    async def flow() -> dict:
        return {"total": PRICE}

    quorate_cluster.serve(flow, many)

    results = [flow.submit().result(timeout=60) for _ in range(2)]
    many.submit(1).result(timeout=60)

    assert results == [{"total": "9.90"}] * 2
    assert [each.partition(". ")[0] for each in caplog.messages if "arrives" in each] == [
        "the result of 'flow': in total, Decimal arrives as str",
        "a result of 'many': date arrives as str",
    ]


@pytest.mark.slow
def test_a_row_whose_fields_a_commit_has_expired_is_not_sent_empty_in_silence():
    import sqlmodel  # noqa: PLC0415 - It is slow.

    from tests.conversion.tables import Customer  # noqa: PLC0415

    engine, customer = sqlmodel.create_engine("sqlite://"), Customer(name="acme")
    Customer.metadata.create_all(engine)
    with sqlmodel.Session(engine) as session:
        session.add(customer)
        session.commit()

        with pytest.raises(TypeError, match=r"without id, name.* session\.refresh"):
            Annotation(Customer, owner="it").write(customer)
    engine.dispose()


@pytest.mark.slow
def test_a_row_is_refused_only_if_it_has_related_rows():
    from tests.conversion.tables import Customer, Invoice  # noqa: PLC0415 - It is slow.

    annotation = Annotation(Customer, owner="it")

    assert annotation.write(Customer(id=1, name="acme", invoices=[]))
    with pytest.raises(TypeError, match=r"without its related invoices\. Send the row's id"):
        annotation.write(Customer(id=1, name="acme", invoices=[Invoice(id=None)]))


@pytest.mark.slow
def test_a_time_of_pendulum_arrives_as_the_annotated_class():
    import pendulum  # noqa: PLC0415 - It is slow.
    from pydantic_extra_types.pendulum_dt import DateTime  # noqa: PLC0415

    sent = pendulum.datetime(2030, 1, 1)
    annotations = [Annotation(each, owner="it") for each in (datetime, DateTime)]

    arrived = [each.read(plain(each.write(sent))) for each in annotations]

    assert [(type(each), each) for each in arrived] == [(datetime, sent), (DateTime, sent)]


def test_the_unset_fields_of_a_result_arrive_as_set_without_a_warning(caplog):
    class Patch(pydantic.BaseModel):
        email: str | None = None

    returns = Annotation(Patch, owner="it", is_result=True)

    assert returns.read(kept_result(Patch(), returns, 1_000)[0]).model_fields_set == {"email"}
    assert not caplog.records


PARTS = st.recursive(
    st.sampled_from([None, True, 1, 1.5, "a", b"a", PRICE, Status.PAID, SafeString("a")]),
    lambda parts: (
        st.lists(parts, max_size=3)
        | st.tuples(parts)
        | st.dictionaries(st.sampled_from(["a", "b", "c", 1]), parts, max_size=2)
    ),
    max_leaves=4,
)
HINTS = [Any, dict, int, float | None, list[str], dict[str, int | str], list[int] | dict, Event]


@pytest.mark.slow
@settings(max_examples=150)
@given(PARTS)
def test_a_loss_among_many_parts_is_found_like_one_among_few(part):
    """Only a long list is checked level by level."""
    for hint in HINTS:
        losses = Annotation(list[hint], owner="rows")._losses
        few, many = losses.first_in([part]), losses.first_in([part] * 20)
        assert (many and (many.what, many.path)) == (few and (few.what, few.path))


@pytest.mark.parametrize("odd", [{"a": [PRICE]}, {1: "a"}, Counter(a=1), {"a": [SafeString("a")]}])
def test_one_odd_row_among_many_is_refused(odd):
    rows = [{"id": 1, "tags": ["a"]}] * 100

    with pytest.raises(TypeError, match="in 100"):
        Annotation(list, owner="rows").write([*rows, odd])


def test_a_long_list_that_contains_itself_is_left_to_the_encoder():
    rows = []
    rows += [rows] * 1_000

    assert Annotation(Any, owner="rows")._losses.first_in(rows) is None
