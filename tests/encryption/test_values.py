"""Which parts of a value are encrypted, in which format, and what is refused."""

import json
import re
import subprocess
import sys
import traceback
from dataclasses import dataclass
from datetime import date
from pathlib import Path
from typing import Annotated, Any, Generic, NamedTuple, NewType, NotRequired, TypedDict, TypeVar

import pytest
from pydantic import AfterValidator, AliasPath, BaseModel, Field, RootModel, model_serializer
from typing_extensions import TypeAliasType

from quorate import Encrypted, EncryptionError, Signal, Submission, decrypt, task
from quorate.client.signals import as_sent
from quorate.conversion.annotations import Annotation
from quorate.worker.context import Context, GiveUp, NotStarted
from quorate.worker.kept_values import Marked, kept
from tests.encryption.bank import Customer, mirror
from tests.encryption.judge import KEY, MARKER, NEW_KEY, opened, sealed, shows

pytestmark = pytest.mark.slow

T = TypeVar("T")
Secret = Encrypted[str]
ADA = Customer("Ada", MARKER)


class Model(BaseModel):
    name: str = "Ada"
    iban: Secret = Field(alias="IBAN", min_length=3)


class Buried(BaseModel):
    iban: Secret = Field(validation_alias=AliasPath("account", "iban"))


class Shouting(BaseModel, alias_generator=str.upper):
    customer: Customer


class Merged(BaseModel):
    name: str = ""
    iban: Secret

    @model_serializer
    def merged(self):
        return {"name": self.iban}


class Open(BaseModel):
    anything: Any


class Wrapper(BaseModel, Generic[T]):
    item: T


class Row(TypedDict):
    iban: Encrypted[NotRequired[str]]


class Pair(NamedTuple):
    name: str
    iban: Secret


@dataclass
class Box(Generic[T]):
    item: T


@dataclass
class SecretBox(Box[Secret]):
    pass


@dataclass
class Tree:
    iban: Secret
    children: "list[Tree]"


@dataclass
class Person:
    name: str


@dataclass
class Spy(Person):
    name: Secret


@dataclass
class Unresolved:
    iban: "Secret"
    other: "Missing" = None  # noqa: F821


def handler_for(hint):
    def function(value):
        return value

    function.__annotations__ = {"value": hint, "return": hint}
    return task("identity", context=False)(function)


def result_for(hint, value):
    def function():
        return value

    function.__annotations__ = {"return": hint}
    return kept(task("constant")(function).call(Context(), {}))


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Secret, MARKER),
        (Encrypted[bytes], MARKER.encode()),
        (Encrypted[Any], {"$encrypted": MARKER}),
        (Encrypted[tuple[str, date]], (MARKER, date(2030, 1, 31))),
        (Encrypted[Customer], ADA),
        (Secret | None, MARKER),
        (Secret | None, None),
        (int | list[Secret], [MARKER]),
        (Customer | Person | None, ADA),
        (dict[str, list[Customer]], {"all": [ADA]}),
        (dict[Secret, int], {MARKER: 1}),
        (set[Secret], {MARKER}),
        (tuple[int, Secret], (1, MARKER)),
        (Annotated[Secret, Field(min_length=3)], MARKER),
        (NewType("Iban", Secret), MARKER),
        (TypeAliasType("Ibans", list[Secret]), [MARKER]),
        (Model, Model(IBAN=MARKER)),
        (Buried, Buried(account={"iban": MARKER})),
        (Shouting, Shouting(CUSTOMER=ADA)),
        (RootModel[Secret], RootModel[Secret](MARKER)),
        (Wrapper[Secret], Wrapper[Secret](item=MARKER)),
        (Row, {"iban": MARKER}),
        (Pair, Pair("Ada", MARKER)),
        (Box[Secret], Box(MARKER)),
        (SecretBox, SecretBox(MARKER)),
        (Tree, Tree("a", [Tree("b", [Tree(MARKER, [])])])),
        ("Secret | Missing", MARKER),
    ],
)
def test_a_value_is_hidden_and_arrives_equal(hint, value):
    handler = handler_for(hint)

    body = json.loads(handler.submission(value).to_json())
    returned = handler.call(Context(), handler.bind(body["data"], body["argument"]))
    result = kept(returned.form if type(returned) is Marked else returned)

    assert not shows([body, kept(returned)])
    assert handler.returns.read(result) == value


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Customer, [ADA]),
        (Customer, {"number": MARKER}),
        (list[Secret], MARKER),
        (Merged, Merged(iban=MARKER)),
        (Unresolved, Unresolved(MARKER)),
    ],
)
def test_a_result_with_an_unexpected_form_is_hidden(hint, value):
    result = result_for(hint, value)

    assert not shows(result)
    assert shows(decrypt(result))


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Any, ADA),
        (dict, {"deep": [Model(IBAN=MARKER)]}),
        (Open, Open(anything=[ADA])),
        (Person, Spy(MARKER)),
        (Customer, Customer(ADA, "x")),
    ],
)
def test_an_encrypted_field_is_refused_where_no_annotation_names_its_class(hint, value):
    with pytest.raises(TypeError, match="is Encrypted, so a"):
        handler_for(hint).submission(value).to_json()
    with pytest.raises((TypeError, GiveUp), match="is Encrypted, so a"):
        result_for(hint, value)
    with pytest.raises(TypeError, match="is Encrypted, so a"):
        Submission("by name", value).to_json()


def test_other_fields_stay_readable():
    data = handler_for(list[Customer]).submission([ADA]).data["value"]

    assert (data[0]["name"], opened(data[0]["iban"])) == ("Ada", MARKER)


def quoting(value):
    raise ValueError(f"{value} is wrong")


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Encrypted[date], MARKER),
        (Encrypted[dict[str, date]], {MARKER: "x"}),
        (Annotated[Secret, AfterValidator(quoting)], MARKER),
        (Customer, {"iban": MARKER}),
    ],
)
def test_an_invalid_value_is_not_quoted(hint, value):
    with pytest.raises(TypeError, match="value must be") as sent:
        handler_for(hint).submission(value)
    with pytest.raises(TypeError, match="must be") as signalled:
        as_sent(Signal[hint]("name"), value)
    with pytest.raises(NotStarted, match="value must be") as received:
        handler_for(hint).read({"value": sealed(value)})

    assert not shows([traceback.format_exception(e.value) for e in (sent, signalled, received)])


@pytest.mark.parametrize(
    ("options", "forms"),
    [
        ({"tenant": "ada"}, 2),
        ({"unique": "waiting", "unique_key": "k"}, 2),
        ({"unique": "waiting"}, 1),
        ({"id": "a"}, 1),
        ({"idempotency_key": "a"}, 1),
    ],
)
def test_only_compared_data_is_deterministic_and_the_judge_reads_both_forms(options, forms):
    sent = [mirror.using(**options).submission(MARKER).body()["data"]["iban"] for _ in range(2)]

    assert len(set(map(str, sent))) == forms
    assert [opened(each) for each in sent] == [MARKER] * 2


def test_the_examples_of_the_manual_decrypt():
    page = (Path(__file__).parents[2] / "docs/reference/encryption.md").read_text()
    examples = [{"$encrypted": each} for each in re.findall(r"\w+:one:[\w+/=]+", page)]

    assert KEY in page
    assert [opened(each) for each in examples] == decrypt(examples) == ["DE89"] * 4


def test_each_change_of_a_ciphertext_is_noticed():
    for options in ({}, {"id": "a"}):
        text = mirror.using(**options).submission(MARKER).body()["data"]["iban"]["$encrypted"]
        for at, old in enumerate(text):
            for changed in (text[:at], text[:at] + "AB"[old == "A"] + text[at + 1 :]):
                with pytest.raises(EncryptionError):
                    decrypt({"$encrypted": changed})


def test_the_first_key_encrypts_and_all_decrypt(use_keys):
    use_keys(NEW_KEY, KEY)

    assert opened(mirror.encode(MARKER), NEW_KEY) == decrypt(sealed(MARKER)) == MARKER


@pytest.mark.parametrize(
    ("keys", "message"),
    [((), "is not set"), ((KEY, MARKER), "key 2 in"), ((KEY, "one:" + "4" * 64), "two keys")],
)
def test_nothing_is_submitted_without_valid_keys(use_keys, keys, message):
    use_keys(*keys)

    with pytest.raises(EncryptionError, match=message) as raised:
        mirror.submission("x")

    assert not shows(raised.value)


PLAIN = """
import asyncio, sys
from quorate import Worker, WorkerSettings, task

@task("plain")
async def plain(context, text: str) -> str:
    return await context.step("upper", text.upper)

async def main():
    worker = Worker([plain], WorkerSettings(urls=sys.argv[1]))
    running = asyncio.create_task(worker.run())
    await worker.joined()
    print(await (await plain.asubmit("a")), "cryptography" in sys.modules)
    worker.stop()
    await running

asyncio.run(main())
"""


def test_a_program_without_keys_does_not_import_cryptography(quorate_cluster, use_keys):
    use_keys()
    command = [sys.executable, "-c", PLAIN, quorate_cluster.url]

    assert subprocess.check_output(command, text=True) == "A False\n"


def test_a_value_that_was_stored_in_clear_is_reported_once(caplog):
    annotation = Annotation(Secret, owner="the iban")

    annotation.read(annotation.write(MARKER))
    assert not caplog.records
    assert [annotation.read(MARKER), annotation.read(MARKER)] == [MARKER, MARKER]

    (message,) = caplog.messages
    assert message.startswith("the iban is Encrypted, but the cluster has a value of it in clear")
    assert MARKER not in message


def open_first(user, iban: Secret):
    return [user, iban]


def further(user, *ibans: Secret, **others: Secret):
    return [user, *ibans, *others.values()]


def unresolved(user, *ibans: "Secret | Missing", **others: "Secret | Missing"):  # noqa: F821
    return [user, *ibans, *others.values()]


@pytest.mark.parametrize("function", [open_first, further, unresolved])
@pytest.mark.parametrize(("args", "kwargs"), [([MARKER], {}), ([], {"iban": MARKER})])
def test_parameters_of_all_kinds_are_hidden(function, args, kwargs):
    handler = task(function)

    body = json.loads(handler.submission(7, *args, **kwargs).to_json())

    assert not shows(body)
    assert handler.call(Context(), handler.bind(body["data"], body["argument"])) == [7, MARKER]


def test_an_encrypted_member_may_name_the_only_parameter():
    handler = handler_for(Secret)

    assert handler.read(handler.bind({"value": handler.encode(MARKER)})) == {"value": MARKER}
