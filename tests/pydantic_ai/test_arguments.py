"""An approved call runs with the values that it had when the question was asked."""

from datetime import UTC, datetime
from typing import Annotated
from uuid import UUID, uuid4

import pytest
from pydantic import AfterValidator, BaseModel, Field, SecretStr
from pydantic.json_schema import SkipJsonSchema
from pydantic_ai import ApprovalRequired, Tool

from tests.pydantic_ai.chats import Chat, results
from tests.pydantic_ai.scripted import Script

pytestmark = pytest.mark.long

SHAPES = ["flat", "model", "list", "asking"]


def paying(shape, asked, *, factor=1, currency="EUR"):
    amounts = Annotated[int, AfterValidator(lambda amount: amount * factor)]
    units = Annotated[str, Field(default_factory=lambda: currency)]

    class Line(BaseModel, frozen=True):
        amount: amounts
        unit: units

    def flat(amount: amounts, unit: units) -> str:
        return f"{amount} {unit}"

    def model(line: Line) -> str:
        return flat(line.amount, line.unit)

    def several(lines: list[Line]) -> str:
        return model(lines[0])

    def ask(ctx, **_arguments):
        if not ctx.tool_call_approved:
            raise ApprovalRequired

    options = {"args_validator": ask} if shape == "asking" else {"requires_approval": True}
    tool = Tool({"model": model, "list": several}.get(shape, flat), name="pay", **options)
    script = Script([("pay", shaped(shape, amount=7))], results)
    return script.agent(tool, on_approval=asked.append)


def shaped(shape, **line):
    return {"lines": [line]} if shape == "list" else line


@pytest.mark.parametrize("shape", SHAPES)
def test_a_factorys_value_is_shown_and_kept(quorate_cluster, shape):
    chat = Chat(quorate_cluster, paying(shape, asked := [], factor=2))
    chat.agent = paying(shape, asked, factor=2, currency="USD")
    chat.handle.signal(asked[0].signal, True)

    assert chat.end() == ["14 EUR"]
    assert asked[0].arguments == shaped(shape, amount=7, unit="EUR")


@pytest.mark.parametrize("shape", SHAPES)
def test_a_validators_value_is_kept_with_a_warning(quorate_cluster, shape):
    chat = Chat(quorate_cluster, paying(shape, asked := [], factor=1.5))
    chat.agent = paying(shape, asked, factor=100)  # An integer cannot hold the saved value.
    assert [(e.kind, "amount'" in e.text) for e in chat.problems()] == [("stops", True)]

    chat.agent = paying(shape, asked, factor=1.25)
    assert [(e.kind, "amount'" in e.text) for e in chat.findings()] == [("warning", True)]
    chat.handle.signal(asked[0].signal, True)
    assert chat.end() == ["10.5 EUR"]
    assert "another unit" in str(chat.handle.task()["warnings"])


def test_a_parameter_that_the_question_did_not_show_gets_a_warning(quorate_cluster):
    def agent(pay):
        return script.agent(Tool(pay, name="pay", requires_approval=True), on_approval=asked.append)

    script, asked = Script([("pay", {})], results), []
    chat = Chat(quorate_cluster, agent(lambda: 0))
    chat.agent = agent(lambda fee=9: fee)

    assert [(e.kind, "'fee'" in e.text) for e in chat.findings()] == [("warning", True)]
    chat.handle.signal(asked[0].signal, True)
    assert (chat.end(), "'fee'" in str(chat.handle.task()["warnings"])) == (["9"], True)


@pytest.mark.parametrize("replay", [False, True])
def test_fresh_values_run_as_shown_and_secrets_are_not_saved(start, replay):
    def pay(
        key: Annotated[UUID, Field(default_factory=uuid4)],
        text: Annotated[str, Field(default_factory=lambda: uuid4().hex)],
        at: Annotated[datetime, Field(default_factory=lambda: datetime.now(UTC))],
        secret: Annotated[SecretStr, Field(default_factory=lambda: SecretStr("sesame"))],
        hidden: SkipJsonSchema[str] = "sesame",
    ) -> None:
        paid.append((str(key), text, at, secret.get_secret_value() == hidden))

    paid, script = [], Script([("pay", {})], "done")
    handle = start(script.agent(Tool(pay, requires_approval=True)), replay=replay)
    question = next(iter(handle.output()))
    handle.signal(question.signal, True)
    handle.result(timeout=30)

    shown = question.arguments
    assert paid == [(shown["key"], shown["text"], datetime.fromisoformat(shown["at"]), True)]
    assert "sesame" not in f"{shown} {list(handle.steps())}"
