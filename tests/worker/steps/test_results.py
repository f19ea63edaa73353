"""A step that has returned is completed: its result comes back, or a placeholder stands for it."""

import asyncio
import dataclasses
import enum
import json
import math
import subprocess
import sys
import threading
import types
from collections import Counter, OrderedDict, defaultdict, deque
from datetime import UTC, datetime, time, timedelta
from decimal import Decimal
from fractions import Fraction
from functools import partial
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, HTTPServer
from inspect import Parameter
from ipaddress import ip_address
from pathlib import Path
from typing import Any, Generic, NamedTuple, TypeVar
from zoneinfo import ZoneInfo

import pydantic
import pytest
import requests
from dateutil import tz

from quorate import Context, Encrypted, GiveUp, task
from quorate.base.values.constants import LARGE_BYTES_MAX
from quorate.conversion.results import ANYTHING, of_function
from quorate.conversion.scrubbing import RunSecrets
from quorate.conversion.step_results import Lost
from quorate.worker.steps.core.journal import Saved
from quorate.worker.steps.core.saved_results import converted, to_save
from quorate.worker.steps.versions import Rules
from tests.encryption.judge import KEY, VARIABLE, opened

T = TypeVar("T")
BERLIN = ZoneInfo("Europe/Berlin")
NINE = datetime(2030, 3, 30, 9, tzinfo=BERLIN)  # The clocks change in the next night.


class Payment(enum.StrEnum):
    PAID = "paid"
    DECLINED = "declined"


class Access(enum.Flag):
    READ = 1
    WRITE = 2


@dataclasses.dataclass(frozen=True, slots=True)
class Receipt:
    payment: Payment
    at: datetime = NINE


@dataclasses.dataclass(frozen=True, slots=True)
class Refusal(Receipt):
    code: int = 51


@dataclasses.dataclass
class Price:
    cents: int

    def __post_init__(self):
        self.cents += 500
        self.euros = Decimal(self.cents) / 100


@dataclasses.dataclass
class Box:
    content: Any


@dataclasses.dataclass
class Card:
    number: Encrypted[str]


class Point(NamedTuple):
    x: Decimal
    y: int = 0


class Contact(pydantic.BaseModel):
    email: str | None = None
    nickname: str = pydantic.Field("", min_length=3, alias="nick")

    @pydantic.field_validator("email")
    @classmethod
    def in_lower_case(cls, email):
        return email.lower()


class Page(pydantic.BaseModel, Generic[T], extra="allow"):
    items: list[T]


class Login(pydantic.BaseModel):
    session: str = pydantic.Field("", exclude=True)


class Session(pydantic.BaseModel):
    cookie: str = pydantic.Field("", exclude_if=lambda cookie: cookie.startswith("hunter"))


@pydantic.dataclasses.dataclass
class Account:
    pin: str = pydantic.Field("", exclude=True)


class Total(pydantic.BaseModel):
    cents: int
    _source: str = "unknown"
    _notes: list = pydantic.PrivateAttr(default_factory=list)

    def model_post_init(self, _context):
        self.cents += 500


class Crossed(pydantic.BaseModel):
    cls: str = "a"
    first: int = pydantic.Field(0, alias="second")
    second: int = pydantic.Field(0, alias="first")


class Numbers(pydantic.RootModel[list[int]]):
    pass


class Name(str):
    __slots__ = ()


def through_step(value, hint=Parameter.empty):
    def give() -> hint:
        return value

    return Context().step("give", give).result()


@pytest.mark.parametrize(
    "value",
    [
        *(Payment.DECLINED, Access.READ | Access.WRITE, Receipt(Payment.PAID), Price(1)),
        *(NINE, datetime(2030, 10, 27, 2, 30, fold=1, tzinfo=BERLIN), time(9, tzinfo=BERLIN)),
        *(NINE.astimezone(UTC), NINE.date(), timedelta(days=-1), Path("a/b"), Fraction(1, 3)),
        *(Contact(), Contact(nick="Ann"), Page(items=[Contact()], more=(1,)), Login()),
        *(Total(cents=1), Crossed(cls="b", first=1, second=2), Numbers([1]), Session(cookie="a")),
        *((1, [2, (3,)]), Point(Decimal("9.90")), {Payment.PAID}, frozenset({(1, 2)})),
        *(Counter("aab"), OrderedDict(b=1, a=2), defaultdict(list, a=[NINE]), deque([1])),
        *({(1, 2): None, None: 3}, {"*": NINE, "0": 1}, [NINE, NINE, 1], [Name("Ann")] * 2),
        *(2**80, -math.inf, [math.nan], ip_address("127.0.0.1"), Box({"at": [NINE]})),
        *({"$placeholder": "a", "$reason": "b"}, {"$classes": None}, {"$types": NINE}),
    ],
    ids=lambda value: type(value).__name__,
)
def test_without_an_annotation_a_result_comes_back_as_what_it_was(value):
    arrived = through_step(value)

    assert repr(arrived) == repr(value)
    assert isinstance(arrived, type(value))
    assert getattr(arrived, "__dict__", None) == getattr(value, "__dict__", None)


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Receipt, Refusal(Payment.DECLINED)),
        (list[Receipt | None], [None, Refusal(Payment.DECLINED)]),
        (str, Payment.DECLINED),
        (datetime, NINE),
        (Receipt, Receipt(Payment.PAID)),
        (dict[str, Any], {"total": Decimal(1), "pair": (1, 2)}),
        (Box, Box(Decimal(1))),
        (Price, Price(1)),
        (Total, Total(cents=1)),
        (Contact, Contact()),
        (Page[Contact], Page[Contact](items=[Contact()], more=(1,))),
        (int, 2**80),
        ("Unresolved", Payment.PAID),
    ],
)
def test_an_annotation_loses_no_subclass_zone_or_part(hint, value, caplog):
    assert repr(through_step(value, hint)) == repr(value)
    assert "arrive" not in caplog.text


@pytest.mark.parametrize(
    ("hint", "value", "expected"),
    [
        (int, "5", 5),
        (float, Decimal("1.5"), 1.5),
        (Point, ["1"], Point(Decimal(1))),
        (Box, {"content": 1}, Box(1)),
        (list, (Decimal(1),), [Decimal(1)]),
        (dict, defaultdict(lambda: 0, a=1), {"a": 1}),
        (None, threading.Lock(), None),
        (None, "dropped", None),
    ],
)
def test_an_annotation_converts_a_result_of_another_type(hint, value, expected):
    assert repr(through_step(value, hint)) == repr(expected)


def test_the_unset_fields_of_a_model_stay_unset():
    assert through_step([Contact(nick="Ann")])[0].model_fields_set == {"nickname"}


@pytest.mark.parametrize("hint", [Any, Total])
def test_a_private_attribute_that_was_set_is_not_saved(hint):
    total = Total(cents=1)
    total._source = "hunter2"

    arrived = through_step(total, hint)

    assert (arrived.cents, arrived._notes, hasattr(arrived, "_source")) == (501, [], False)
    assert "hunter2" not in repr(saved_form(total, hint, 6))


def saved_form(value, hint, version):
    def give() -> hint: ...

    return to_save(value, of_function(give), Rules(version), str, is_secret=False)[0]


@pytest.mark.parametrize("is_annotated", [False, True])
@pytest.mark.parametrize("value", [Session(cookie="hunter2"), Account(pin="hunter2")])
def test_a_field_that_pydantic_leaves_out_is_not_stored(value, is_annotated):
    hint = list[type(value)] if is_annotated else Any

    assert "hunter2" not in repr(saved_form([value], hint, 6))


@pytest.mark.parametrize("hint", [Any, datetime])
@pytest.mark.parametrize(
    "moment",
    [
        NINE.replace(tzinfo=tz.gettz("Europe/Berlin")),
        datetime(2030, 10, 27, 2, 30, fold=1, tzinfo=tz.gettz("Europe/Berlin")),
    ],
)
def test_another_kind_of_zone_becomes_its_offset(moment, hint):
    arrived = through_step(moment, hint)

    assert (arrived.isoformat(), arrived.tzinfo.utcoffset(None)) == (
        moment.isoformat(),
        timedelta(hours=1),
    )


def test_version_5_keeps_its_placeholders_and_makes_models_as_it_did():
    total = Total(cents=1)
    total._source = "the bank"
    saved = {"$value": {"cents": 1}, "$classes": [f"{__name__}:Total", None]}

    for value in (total, NINE.replace(tzinfo=tz.gettz("Europe/Berlin"))):
        assert "$placeholder" in saved_form(value, Any, 5)
    assert saved_result(saved, 5).cents == 501


def local_instance():
    return dataclasses.make_dataclass("Local", [])()


def endless():
    items = []
    items.append(items)
    return items


@pytest.mark.slow
@pytest.mark.parametrize(
    ("hint", "make", "reason"),
    [
        (Any, lambda: {"lock": threading.Lock()}, "lock has no form in JSON"),
        (Any, lambda: iter([1]), "has no form in JSON"),
        (Any, lambda: pydantic.SecretStr("hunter2"), "SecretStr has no form"),
        (Any, local_instance, "needs the class Local.*define it at the top of"),
        (Any, lambda: enum.Enum("Payment", {"PAID": "paid"}, module=__name__).PAID, "unequal"),
        (Any, endless, "recursion"),
        (Any, lambda: "\ud800", "lone surrogate"),
        (Any, lambda: deque([1], maxlen=1), "comes back unequal"),
        (Any, lambda: Card("4111"), "needs a key"),
        (Login, lambda: Login(session="hunter2"), "comes back unequal"),
        (int, lambda: "many", "must be int, not 'many'"),
        (bytes, lambda: bytes(LARGE_BYTES_MAX + 1), "the limit is"),
    ],
)
def test_a_result_that_cannot_be_saved_completes_its_step(hint, make, reason, monkeypatch):
    monkeypatch.delenv(VARIABLE, raising=False)

    result = through_step(make(), hint)

    with pytest.raises(GiveUp, match=f"step 'give#1', which has completed.*{reason}"):
        bool(result)


@pytest.mark.parametrize(
    "use",
    [
        *(str, len, list, hash, int, float, lambda it: f"{it}", lambda it: it.ok),
        *(lambda it: it == 1, lambda it: 1 + it, lambda it: it[0], lambda it: "a" in it),
    ],
)
def test_each_use_of_a_placeholder_is_noticed(use):
    placeholder = through_step(Box(threading.Lock()))

    with pytest.raises(GiveUp):
        use(placeholder)


def test_a_placeholder_answers_isinstance_for_its_result():
    placeholder = through_step(Box(threading.Lock()))

    assert (isinstance(placeholder, Box), isinstance(placeholder, Exception)) == (True, False)


def test_no_compensation_starts_in_a_context_of_a_test():
    context, effects = Context(), []
    with pytest.raises(GiveUp):
        context.step("lock", threading.Lock).result().locked()

    with pytest.raises(GiveUp, match="'lock#1'"):
        context.step("refund", effects.append, "refund").result()

    assert not effects


def test_an_enum_and_a_zone_decide_alike_in_each_replay(quorate_cluster):
    @task("order")
    async def order(context: Context) -> list[str]:
        receipt = await context.step("charge", lambda: Receipt(Payment.DECLINED))
        await context.step("pause", lambda: None)
        action = "cancel" if receipt.payment is Payment.DECLINED else "ship"
        return [action, (receipt.at + timedelta(days=1)).isoformat()]

    quorate_cluster.serve(order, replay=True)
    handle = order.submit()

    assert handle.result(timeout=60) == ["cancel", "2030-03-31T09:00:00+02:00"]
    shown = {"payment": "declined", "at": "2030-03-30T09:00:00+01:00[Europe/Berlin]"}
    assert handle.steps()[0]["result"]["$value"] == shown


@pytest.fixture
def mail_server():
    class Mails(BaseHTTPRequestHandler):
        def do_POST(self):
            server.mails += 1
            self.send_response(204)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Mails) as server:
        server.mails, server.url = 0, f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


@pytest.mark.slow
def test_results_that_nobody_reads_stop_nothing(quorate_cluster, mail_server):
    def notify() -> requests.Response:
        return requests.post(mail_server.url, timeout=30)

    @task("order")
    async def order(context: Context) -> int:
        await context.step("notify", requests.post, mail_server.url)
        await context.step("run", subprocess.run, [sys.executable, "-SI", "-c", ""])
        mails = (context.step("mail", notify) for _ in range(2))
        sent = await asyncio.gather(*mails, return_exceptions=True)
        return sum(not isinstance(each, Exception) for each in sent)

    quorate_cluster.serve(order, replay=True)
    handle = order.submit()

    assert (handle.result(timeout=60), mail_server.mails) == (2, 3)
    assert handle.steps()[0]["result"] == {
        "$placeholder": "requests.models:Response",
        "$reason": "Response has no form in JSON",
    }


@task("child")
def child(data: Any) -> None: ...


async def returned(_context, response):
    return {"responses": [response]}


async def read(_context, response):
    return response.status_code


async def emitted(context, response):
    context.emit([response])


@pytest.mark.slow
@pytest.mark.parametrize(
    "use",
    [
        read,
        returned,
        emitted,
        lambda context, it: context.step("next", id, {"in": [Box(it)]}),
        lambda context, it: context.step("next", partial(id, it)),
        lambda context, it: context.step("next", lambda: it is None),
        lambda context, it: context.step("next", child, [{"in": it}]),
    ],
    ids=["read", "returned", "emitted", "argument", "partial", "captured", "child"],
)
def test_a_used_placeholder_ends_the_run_without_a_compensation(quorate_cluster, mail_server, use):
    @task("saga")
    async def saga(context: Context):
        try:
            return await use(context, await context.step("mail", requests.post, mail_server.url))
        except Exception:
            await context.step("undo", lambda: None)
            raise

    quorate_cluster.serve(saga, child)
    handle = saga.submit()
    handle.ended(timeout=60)
    handle.resume()
    ended = handle.ended(timeout=60)

    assert ended["status"] == "failed"
    assert "Let the step return only the data that you need" in ended["error"]
    steps = [(step["name"], step["status"]) for step in handle.steps()]
    assert (steps, mail_server.mails) == ([("mail#1", "completed")], 1)


@pytest.mark.slow
def test_a_used_placeholder_lets_the_step_of_another_branch_complete(quorate_cluster):
    has_begun, is_used = threading.Event(), threading.Event()

    def charge() -> int:
        has_begun.set()
        return int(is_used.wait(30))

    async def use(context):
        lock = await context.step("lock", lambda: has_begun.wait(30) and threading.Lock())
        try:
            lock.acquire()
        finally:
            is_used.set()

    @task("flow")
    async def flow(context: Context):
        await asyncio.gather(context.step("charge", charge), use(context))

    quorate_cluster.serve(flow, replay=False)
    handle = flow.submit()

    assert "uses the result of step 'lock#1'" in handle.ended(timeout=60)["error"]
    assert {step["name"]: step["result"] for step in handle.steps()}["charge#1"] == 1


@pytest.mark.slow
@pytest.mark.parametrize("key", ["", KEY])
def test_a_replay_that_lacks_a_class_names_the_import(quorate_cluster, monkeypatch, key):
    bank = types.ModuleType("the_savings_bank")
    bank.Answer = enum.Enum("Answer", "YES", module=bank.__name__)
    monkeypatch.setitem(sys.modules, bank.__name__, bank)
    if key:
        monkeypatch.setenv(VARIABLE, key)

    @task("order")
    async def order(context: Context) -> bool:
        answer = await context.step("ask", lambda: bank.Answer.YES)
        await context.sleep("rest", 60)
        return answer is bank.Answer.YES

    quorate_cluster.serve(order)
    handle = order.submit()
    quorate_cluster.advance(1)
    del sys.modules[bank.__name__]
    quorate_cluster.advance(3_600)
    stopped = handle.ended(timeout=60)
    sys.modules[bank.__name__] = bank
    handle.resume()

    assert "add `import the_savings_bank`" in stopped["error"]
    assert handle.result(timeout=60) is True


def saved_result(result, version):
    step = {"kind": "function", "added": 1, "position": 1, "status": "completed"}
    return converted(Saved({**step, "result": result}), ANYTHING, Rules(version), RunSecrets())


def test_a_field_that_a_class_has_gained_gets_its_default():
    saved = {"$value": {"payment": "paid"}, "$classes": [f"{__name__}:Refusal", None]}

    assert saved_result(saved, 5) == Refusal("paid")


def test_version_4_keeps_the_forms_of_its_results():
    saved = {"$value": ["1", ["paid"]], "$types": {"0": "Decimal"}}

    assert saved_result(saved, 4) == [Decimal(1), ["paid"]]
    assert saved_result({"$placeholder": "a"}, 4) == {"$placeholder": "a"}
    with pytest.raises(Lost, match=r"shop\.Line"):
        saved_result({"$value": {}, "$types": "shop.Line"}, 4)


@pytest.mark.slow
def test_a_worker_with_keys_encrypts_each_result_without_a_type(quorate_cluster, monkeypatch):
    monkeypatch.setenv(VARIABLE, KEY)

    def declared() -> str:
        return "public"

    def card() -> Box:
        return Box(Card("4111 1111"))

    @task("flow")
    async def flow(context: Context) -> str:
        for function in (lambda: "DE89", declared, threading.Lock):
            await context.step("get", function)
        return (await context.step("card", card)).content.number[:2]

    quorate_cluster.serve(flow, replay=True)
    handle = flow.submit()

    assert handle.result(timeout=60) == "41"
    untyped, typed, lock, _ = results = [step["result"] for step in handle.steps()]
    assert (opened(untyped), typed, "$placeholder" in lock) == ("DE89", "public", True)
    assert "4111 1111" not in json.dumps(results)


def test_an_unset_default_is_not_validated_in_the_result_of_a_task(quorate_cluster):
    @task("contact")
    def contact() -> list[Contact]:
        return [Contact()]

    @task("flow")
    def flow(context: Context) -> bool:
        return context.step("contact", contact).result() == [Contact()]

    quorate_cluster.serve(contact, flow)

    assert [contact.submit().result(timeout=60) for _ in range(5)] == [[Contact()]] * 5
    assert flow.submit().result(timeout=60) is True


@pytest.mark.parametrize("result", [None, False, HTTPStatus.OK])
def test_what_a_handler_tests_with_is_comes_back_whatever_the_annotation_says(result):
    def find() -> list[str]:
        return result

    assert Context().step("find", find).result() is result
