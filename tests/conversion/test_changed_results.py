"""A result or a checkpoint reaches your code as it was, or your code gets an error."""

import dataclasses
from decimal import Decimal
from typing import Annotated
from uuid import UUID, uuid4

import pydantic
import pytest

from quorate import Context, Encrypted, TaskFailed, task
from quorate.conversion.annotations import Annotation, Misfit
from quorate.conversion.results import of_hint
from quorate.conversion.scrubbing import RunSecrets
from quorate.worker.kept_values import kept_result
from quorate.worker.steps.core.journal import Saved
from quorate.worker.steps.core.saved_results import converted
from quorate.worker.steps.versions import Rules
from tests.encryption.judge import KEY, VARIABLE


@dataclasses.dataclass
class Price:
    cents: int

    def __post_init__(self):
        self.cents += 500


@dataclasses.dataclass
class MendedPrice:
    cents: int


class Invoice(pydantic.BaseModel):
    cents: Annotated[int, pydantic.AfterValidator(lambda euros: euros * 100)]


@dataclasses.dataclass(frozen=True)
class Bill:
    paid: bool = dataclasses.field(init=False, default=False)
    id: UUID = dataclasses.field(init=False, default_factory=uuid4)


class Bills(pydantic.RootModel[dict[str, list[Bill | None]]]):
    pass


class User(pydantic.BaseModel):
    name: Annotated[str, pydantic.AfterValidator(str.lower)]
    token: UUID = pydantic.Field(default_factory=uuid4, exclude=True)


class Admin(User):
    level: int = 1


class InEuros(pydantic.BaseModel):
    cents: Annotated[
        int,
        pydantic.AfterValidator(lambda euros: euros * 100),
        pydantic.PlainSerializer(lambda cents: cents // 100, when_used="json"),
    ]


PAID = Bill()
object.__setattr__(PAID, "paid", True)


def received(hint, result):
    returns = Annotation(hint, owner="it", is_result=True)
    form = returns.encrypted(result) if returns.is_encrypted else result
    return returns.read_result(kept_result(form, returns, 1_000)[0])


@pytest.mark.parametrize(
    ("hint", "result"),
    [
        (Price, Price(1_000)),
        (list[Invoice | None], [None, Invoice(cents=5)]),
        (Encrypted[Price], Price(1_000)),
    ],
)
def test_a_result_that_its_class_changes_is_not_given_out(monkeypatch, hint, result):
    monkeypatch.setenv(VARIABLE, KEY)

    with pytest.raises(Misfit, match="leave its own output unchanged"):
        received(hint, result)


@pytest.mark.parametrize(
    ("hint", "result"),
    [
        (Bill, PAID),
        (tuple[int, Bill], (1, PAID)),
        (Bills, Bills({"ann": [None, PAID, Bill()]})),
        (InEuros, InEuros(cents=5)),
    ],
)
def test_a_result_arrives_equal(hint, result, caplog):
    assert received(hint, result) == result
    assert not caplog.records


@pytest.mark.parametrize("result", [Admin(name="Ann"), {"name": "Ann"}])
def test_an_annotation_may_filter_and_normalize_a_result(result):
    user = received(User, result)

    assert (type(user), user.name) == (User, "ann")


@pytest.mark.parametrize(("kind", "version"), [("function", 4), ("task", 4), ("signal", 5)])
def test_older_workflows_and_signals_keep_the_rule_of_pydantic(kind, version):
    step = {"kind": kind, "added": 1, "position": 1, "status": "completed"}
    saved = Saved({**step, "result": {"cents": 5}})

    assert converted(saved, of_hint(Invoice), Rules(version), RunSecrets()).cents == 500


@pytest.mark.slow
def test_the_changed_result_of_a_child_stops_the_replay_and_is_not_made_again(quorate_cluster):
    effects = []

    def serve(kind):
        def charge() -> kind:
            effects.append("charged")
            return kind(1_000)

        child = task("charge")(charge)

        @task("flow")
        def flow(context: Context) -> int:
            return context.step("charge", child).result().cents

        quorate_cluster.serve(flow, child)
        return flow

    handle = serve(Price).submit()
    quorate_cluster.advance(3_600)
    stopped = handle.ended(timeout=60)
    quorate_cluster.stop_workers()
    serve(MendedPrice)
    handle.resume()

    assert "has a saved result that changes in cents whenever it is read" in stopped["error"]
    assert (handle.result(timeout=60), effects) == (1_500, ["charged"])


@pytest.mark.slow
def test_a_handle_raises_for_a_changed_result_of_a_task_that_has_completed(quorate_cluster):
    @task("price")
    def price() -> Price:
        return Price(1_000)

    quorate_cluster.serve(price)
    handle = price.submit()

    with pytest.raises(TypeError, match="has completed, but the result changes in cents"):
        handle.result(timeout=60)
    assert handle.task()["result"] == {"cents": 1_500}


@pytest.mark.parametrize("value", [{"balances": {7: 100}}, Decimal(1), {1}, MendedPrice(1)])
def test_a_restart_refuses_a_checkpoint_that_would_come_back_changed(value):
    with pytest.raises(TypeError, match=r"arrives? .*@task\(checkpoint=…\)"):
        Context().restart(value)


@pytest.mark.slow
def test_a_checkpoint_with_numbers_as_keys_needs_its_type(quorate_cluster):
    def mail(context: Context) -> bool:
        if context.last_checkpoint is None:
            context.checkpoint({7: True})
            raise ConnectionError
        return context.last_checkpoint[7]

    typed = task("typed", checkpoint=dict[int, bool], max_attempts=2)(mail)
    untyped = task("untyped", max_attempts=1)(mail)
    quorate_cluster.serve(typed, untyped)
    handle = typed.submit()
    quorate_cluster.advance(3_600)

    assert handle.result(timeout=60) is True
    with pytest.raises(TaskFailed, match="keys can arrive only as str, not int"):
        untyped.submit().result(timeout=60)
