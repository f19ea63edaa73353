"""A run that has an encrypted value encrypts whatever has no declared type, and nothing else."""

from decimal import Decimal
from typing import Any

import pytest

from quorate import Context, Encrypted, Submission, batch_task, task
from tests.encryption import bank
from tests.encryption.judge import MARKER, opened, sealed, shows
from tests.encryption.test_tasks import refusal_of
from tests.waiting import until

pytestmark = pytest.mark.slow


@task("report", backoff={"initial": 0.001})
def report(context: Context, iban: Encrypted[str]):
    if context.last_checkpoint is None:
        context.checkpoint([iban])
        raise OSError
    context.emit(iban)
    context.progress(iban)
    return context.last_checkpoint


@task("pair")
def pair(label: str, text):
    return [label, text]


def length(text) -> int:
    return len(text)


def test_reports_and_the_result_are_encrypted_and_the_handle_reads_them(quorate_cluster, client):
    quorate_cluster.serve(report)

    handle = report.submit(MARKER)

    assert handle.result(timeout=60) == list(handle.output()) == [MARKER]
    assert (handle.task()["last_progress"], handle.task()["checkpoint"]) == (MARKER, [MARKER])
    stored, (output,) = client.task(handle.id), client.handle(handle.id).output()
    assert [opened(stored["result"]), opened(output)] == [[MARKER], MARKER]
    assert not shows(stored)
    assert quorate_cluster.submitted(report)[0].result == [MARKER]


@pytest.mark.parametrize(
    ("given", "returned", "value", "is_plain"),
    [
        (Encrypted[str], Any, 7, False),
        (Encrypted[str], Any, None, True),
        (Encrypted[str], int, 7, True),
        (Encrypted[str], object, 7, True),
        (str, int, 7, True),
    ],
)
def test_the_declaration_decides_and_not_the_value(
    quorate_cluster, client, given, returned, value, is_plain
):
    def function() -> returned:
        return value

    @task("flow", progress=returned)
    async def flow(context: Context, _text: given) -> returned:
        context.progress(value)
        return await context.step("function", function)

    quorate_cluster.serve(flow)
    handle = flow.submit(MARKER)

    assert handle.result(timeout=60) == value
    stored = client.task(handle.id)
    values = [stored["result"], stored["last_progress"], handle.steps()[0]["result"]]
    assert (values if is_plain else list(map(opened, values))) == [value] * 3


def test_steps_and_children_are_encrypted_in_every_replay(quorate_cluster, client, caplog):
    @task("flow")
    async def flow(context: Context):
        await context.step("before", lambda: "plain")
        iban = await context.signal(bank.approval)
        return [
            await context.step("lambda", lambda: [iban, Decimal(1)]) == [iban, Decimal(1)],
            await context.step("typed", length, iban),
            await context.step("child", pair, "label", iban),
            await context.step("by name", Submission("pair", {"label": iban, "text": iban})),
            await context.step("declared", Submission("mirror", iban)),
        ]

    quorate_cluster.serve(flow, pair, bank.mirror, replay=True)
    handle = flow.submit()
    handle.signal(bank.approval, MARKER)

    results = [True, len(MARKER), ["label", MARKER], [MARKER, MARKER], MARKER]
    assert handle.result(timeout=60) == results
    steps = {each["name"]: each.get("result") for each in handle.steps()}
    assert (opened(steps["before#1"]), steps["typed#1"]) == ("plain", len(MARKER))
    assert not shows([steps, list(client.tasks())])
    assert "label" in [each["data"].get("label") for each in client.tasks(type="pair")]
    assert "in clear" not in caplog.text


def test_a_step_that_gains_an_annotation_reads_its_encrypted_result(quorate_cluster):
    def flow_with(hint):
        def count() -> hint:
            return 7

        @task("flow")
        async def flow(context: Context, _iban: Encrypted[str]) -> int:
            return await context.step("count", count) + await context.signal("go")

        return flow

    quorate_cluster.serve(flow_with(Any))
    handle = flow_with(Any).submit(MARKER)
    until(lambda: handle.status() == "blocked")
    quorate_cluster.stop_workers()
    quorate_cluster.serve(flow_with(int))
    handle.signal("go", 1)

    assert handle.result(timeout=60) == 8


def test_a_dependant_gets_the_value_and_encrypts_its_own(quorate_cluster, client):
    @task("dependant")
    async def dependant(context: Context):
        return await context.dependencies[0]

    quorate_cluster.serve(report, dependant)
    handle = dependant.using(depends_on=[report.submit(MARKER)]).submit()

    assert handle.result(timeout=60) == opened(client.task(handle.id)["result"]) == [MARKER]


def test_each_result_of_a_batch_is_encrypted(quorate_cluster, client):
    @batch_task("items", wait=0)
    def items(ibans: list[Encrypted[str]]) -> list:
        return ibans

    quorate_cluster.serve(items)
    handle = items.submit(MARKER)

    assert handle.result(timeout=60) == opened(client.task(handle.id)["result"]) == MARKER


def test_no_plain_handler_decrypts_a_value_that_was_copied_to_it(quorate_cluster, client):
    @task("echo")
    async def echo(context: Context, value) -> object:
        return await context.step("copy", lambda: value)

    quorate_cluster.serve(echo)

    assert client.submit("echo", sealed(MARKER)).result(timeout=60) == sealed(MARKER)
    for content in (MARKER, {"type": "other", "data": MARKER, "argument": None}):
        data = {"$untyped": sealed(content), "$encrypted_argument": "*"}
        assert "not encrypted for a task of this type" in refusal_of(client.submit("echo", data))
