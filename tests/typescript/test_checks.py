"""What a client and a worker in TypeScript accept, with schemas generated from annotations."""

import json
import os
import re
from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Annotated, Any, Literal, NamedTuple

import pydantic as p
import pytest

from quorate import Encrypted
from quorate.cli.codegen.catalogue import catalogue_of
from quorate.cli.codegen.typescript import typescript_of
from tests.conversion.test_union_members import MISTAKEN, PLAIN, Full, Partial, Whole
from tests.typescript.test_samples import handler_of

pytestmark = pytest.mark.slow

PROGRAM = """
const inPackage = (name) => import(new URL(name, import.meta.resolve("quorate")));
const { TaskType } = await inPackage("declarations.js");
const keys = new (await inPackage("encryption.js")).Keys(process.env.QUORATE_ENCRYPTION_KEYS);
for (const [at, value] of values.entries()) {
    const [type, warnings] = [new TaskType(`t${at}`, tasks, keys), []];
    console.warn = (text) => warnings.push(text);
    const ways = {
        sent: async () => (await type.submitted({ value })).data,
        returned: async () => type.reported("result", value).value,
        handled: async () => (await type.received(value, "value")).value,
        read: () => type.read("result", value),
    };
    for (const way in ways) ways[way] = await ways[way]().catch(String);
    console.log(JSON.stringify({ ...ways, warnings }));
}
"""


class Paging(p.BaseModel):
    size: int = 10


class Export(p.BaseModel):
    dry: bool = True
    fee: Decimal = Decimal("0.10")
    limit: int = p.Field(0, gt=0)
    formats: list[str] = ["csv"]
    paging: Paging = p.Field(default_factory=Paging)
    note: str | None = None


@dataclass
class Payer:
    age: int
    iban: Encrypted[str]


@dataclass
class Charge:
    cents: int
    kind: Literal["charge"] = "charge"


@dataclass
class Refund:
    cents: int
    kind: Literal["refund"] = "refund"


@pytest.fixture
def outcomes(project):
    """Takes pairs of an annotation and an expression in JavaScript."""

    def outcomes(*cases):
        handlers = {f"t{at}": handler_of(hint) for at, (hint, _) in enumerate(cases)}
        tasks = typescript_of(catalogue_of(handlers)).partition("Declarations<Tasks> = ")[2]
        values = ", ".join(value for _, value in cases)
        program = f"const values = [{values}], tasks = {tasks}{PROGRAM}"
        printed = project.call("node", "--input-type=module", "-e", program)
        return [json.loads(line) for line in printed.splitlines()]

    return outcomes


def refusals(outcome):
    return [way for way, each in outcome.items() if str(each).startswith("InvalidValue")]


def bounded(kind, **bounds):
    return Annotated[kind, p.Field(**bounds)]


def test_a_faulty_member_of_a_union_does_not_pass_for_another(outcomes):
    found = outcomes(*((hint, json.dumps(data)) for hint, data, *_ in [*MISTAKEN, *PLAIN]))

    for each in found[: len(MISTAKEN)]:
        assert refusals(each)[:3] == ["sent", "returned", "handled"], each
    for each in found[len(MISTAKEN) :]:  # Only an argument must have no undeclared field.
        assert refusals(each) == (["sent", "handled"] if "not declared" in str(each) else []), each
    assert found[0]["sent"].endswith("value.cents must be an integer, not 1998.9999999999998")


def test_a_getter_chooses_the_member_of_a_union(outcomes):
    source = "new (class { charge = 'c'; get %s() { return %s; } })()"
    getters = [("cents", 5), ("cents", 0.5), ("label", 5)]

    good, bad, other = outcomes(*((Full | Partial, source % each) for each in getters))

    assert good["sent"] == {"charge": "c", "cents": 5}
    assert bad["sent"].endswith("cents must be an integer, not 0.5")
    assert (other["sent"], other["warnings"]) == ({"charge": "c"}, [])


def test_bounds_are_checked_as_pydantic_checks_them(outcomes):
    moments = ["2030-01-31T12:00:00", "2030-01-31T12:00:00Z", "2030-01-31T12:00:00-01:00"]
    table = [
        (bounded(int, gt=0, le=10, multiple_of=5), [-5, 0, 4, 5, 10, 15]),
        (bounded(float | None, ge=0.1, lt=1), [None, 0.09, 0.1, 1]),
        (
            bounded(Decimal, gt=0, le=Decimal("0.3")),
            ["0.00", "1e-400", ".30", f"0.3{1:020}", "0,1"],
        ),
        (bounded(Decimal, max_digits=4, decimal_places=2), ["19.990", "1.999", "100", "0", "1e1"]),
        (bounded(Decimal, multiple_of=Decimal("0.05")), ["1.15", "1.16"]),
        (bounded(str, min_length=1, max_length=2), ["", "😀😀", "abc"]),
        (bounded(str, pattern=r"^\w+$"), ["a", "ä", "a b"]),
        (bounded(str, pattern=re.compile("^a$", re.IGNORECASE)), ["A"]),
        (bounded(list[p.PositiveInt], min_length=1, max_length=2), [[], [0], [1], [1, 2, 3]]),
        (bounded(dict[str, int], min_length=1), [{}, {"a": 1}]),
        (p.NaiveDatetime, moments),
        (p.AwareDatetime, moments),
    ]
    cases = [(hint, value) for hint, values in table for value in values]

    found = outcomes(*((hint, json.dumps(value)) for hint, value in cases))

    for (hint, value), outcome in zip(cases, found, strict=True):
        fits = p.TypeAdapter(hint).validator.isinstance_python(value)
        assert refusals(outcome) == ([] if fits else ["sent", "returned", "handled"]), outcome


def test_a_client_leaves_a_bound_to_python_if_that_adjusts_the_value_first(outcomes):
    found = outcomes(
        (Annotated[p.PositiveInt, p.BeforeValidator(abs)], "-1"),
        (Annotated[int, p.AfterValidator(abs), p.Field(gt=0)], "-1"),
        (p.constr(strip_whitespace=True, max_length=1), "' a '"),
    )

    assert [each["sent"] for each in found] == [-1, -1, " a "]
    assert "handled" in refusals(found[0])


class Tolerant(p.BaseModel, extra="ignore"):
    charge: str


def test_an_undeclared_field_is_refused_in_an_argument_unless_its_class_expects_it(outcomes):
    source = "Array(2).fill({ charge: 'c', password: 'hunter2' })"

    strict, tolerant = outcomes((list[Full], source), (list[Tolerant], source))

    (warning,) = strict["warnings"]  # That of the result.
    assert (refusals(strict), refusals(tolerant)) == (["sent", "handled"], [])
    assert "t0: arguments.value[0].password is not declared" in strict["sent"]
    assert "hunter2" not in strict["sent"] + warning


def test_a_handler_gets_the_defaults_of_fields(outcomes):
    (outcome,) = outcomes((Export, "{}"))

    assert outcome["sent"] == {}
    assert outcome["handled"] == Export().model_dump(mode="json", exclude_none=True)


def test_a_message_says_what_to_change_and_hides_only_secrets(outcomes):
    expected = {
        (int, "2 ** 53 + 2"): "annotate it in Python with Annotated[int, Field(lt=2**64)]",
        (p.NaiveDatetime, "new Date(0)"): "must be a string without an offset",
        (Payer, "{ age: 1.5, iban: 'a' }"): "age must be an integer, not 1.5",
        (Payer, "{ age: 1, iban: 7 }"): "not this number (encrypted",
        (list[Payer], "['DE89']"): "not this string (encrypted",
        (Encrypted[dict[str, int]], "{ DE89: 'a' }"): "value.* must be an integer, not this string",
    }

    for wanted, outcome in zip(expected.values(), outcomes(*expected), strict=True):
        assert wanted in str(outcome["sent"])


def test_a_class_that_would_pass_for_an_earlier_one_needs_its_tag(outcomes):
    hint = Charge | Refund
    bare, tagged = outcomes((hint, "{ cents: 5 }"), (hint, "{ cents: 5, kind: 'refund' }"))

    written = typescript_of(catalogue_of({"move": handler_of(hint)}))
    assert 'Tagged<ChargeInput, "kind"> | quorate.Tagged<RefundInput, "kind">;' in written
    assert bare["sent"] == {"cents": 5}
    assert "value.kind is missing" in bare["warnings"][0]
    assert tagged["warnings"] == []


def test_classes_that_cannot_be_told_apart_are_named(caplog):
    catalogue_of({"move": handler_of(list[Full | Partial | Whole | Charge | Refund])})

    (message,) = caplog.messages
    assert message.startswith("Full and Whole cannot always be told apart")


def test_a_default_of_a_field_that_may_be_a_secret_is_left_out(outcomes, monkeypatch):
    monkeypatch.setenv("PAYMENT_KEY", "hunter2")

    class Account(p.BaseModel):
        key: str = os.environ["PAYMENT_KEY"]
        keys: list[str] = p.Field(default=[os.environ["PAYMENT_KEY"]])
        is_live: bool = "PAYMENT_KEY" in os.environ
        currency: str = "eur"

    class Login(NamedTuple):
        key: str = os.environ["PAYMENT_KEY"]

    @dataclass
    class Bank:
        account: Account
        login: Login
        key: str = os.environ["PAYMENT_KEY"]
        pin: Encrypted[str] = "hunter2"

    (outcome,) = outcomes((Account, "{}"))

    assert "hunter2" not in json.dumps(catalogue_of({"bank": handler_of(Bank)}))
    assert outcome["handled"] == outcome["read"] == {"currency": "eur"}
    assert "arguments.value.key is undefined" in outcome["warnings"][0]


def test_a_time_at_midnight_does_not_become_a_day(outcomes):
    hint = list[date | datetime]
    (outcome,) = outcomes((hint, "[new Date(0), '1970-01-01']"))

    arrived = handler_of(hint).annotations["value"].read(outcome["sent"])

    assert arrived == [datetime(1970, 1, 1, tzinfo=UTC), date(1970, 1, 1)]


def test_an_instance_that_is_sent_empty_causes_one_warning(outcomes):
    money = "new (class { #cents = 5; get cents() { return this.#cents; } })()"

    lost, typed, empty = outcomes((Any, money), (Charge, money), (Any, "{}"))

    (warning,) = lost["warnings"]
    assert "arguments.value is sent as {}" in warning
    assert typed["warnings"] == empty["warnings"] == []
