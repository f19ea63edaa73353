"""Nodes refuse clear values for the types that require encryption, and never store them."""

import asyncio
from dataclasses import dataclass

import httpx
import pytest

from quorate import (
    Client,
    Context,
    Encrypted,
    RequestRefused,
    Submission,
    TaskFailed,
    batch_task,
    task,
)
from quorate.base.errors import ConfigurationError
from quorate.cli.applying import ApplyOptions, apply_declarations
from tests.encryption.bank import Customer, strict
from tests.encryption.judge import MARKER, sealed, shows
from tests.waiting import until

pytestmark = pytest.mark.slow


SEALED = sealed(MARKER)
ADA = Customer("Ada", MARKER)


@dataclass
class Secrets:
    pin: Encrypted[int]


@dataclass
class Tree:
    secret: Encrypted[str]
    children: list["Tree"]


@task("several")
def several(
    rows: list[Customer],
    by_name: dict[str, Customer] | None = None,
    notes: Encrypted[dict[str, str]] | None = None,
    secrets: Secrets | None = None,
    hint: dict | None = None,
) -> None:
    pass


@task("whole", former_names=["former"])
def whole(iban: Encrypted[str]) -> None:
    pass


@batch_task("items", wait=0)
def items(customers: list[Customer]) -> None:
    pass


@pytest.fixture
def served(quorate_cluster):
    quorate_cluster.serve(strict, several, whole, items)


@pytest.mark.usefixtures("served")
def test_what_handlers_and_other_languages_encrypt_is_taken(client):
    ada = {"name": "Ada", "iban": SEALED}
    submissions = [
        strict.submission(ADA),
        strict.using(unique="waiting").submission(ADA),
        several.submission([ADA], {"a": ADA}, {MARKER: "x"}, Secrets(1), {"any": ["thing"]}),
        whole.submission(MARKER),
        items.submission(ADA),
        Submission("strict", ada),
        Submission("whole", SEALED),
        Submission("several", {"rows": [], "by_name": {"a": ada}, "notes": None}),
    ]
    handles = [*client.submit_many(submissions), client.submit(whole, MARKER * 70_000)]

    assert [each.result(timeout=60) for each in handles] == [None] * 9


@pytest.mark.usefixtures("served")
def test_each_clear_place_is_refused_by_its_name(client):
    ada, clear = {"name": "Ada", "iban": SEALED}, {"name": "Ada", "iban": MARKER}
    cases = [
        ("strict", clear, "customer.iban"),
        ("strict", ada | {"ibna": MARKER}, "customer.ibna"),
        ("strict", ada | {"iban": {"$encrypted": MARKER}}, "customer.iban"),
        ("strict", {"customer": clear, "$encrypted_argument": "customer"}, "customer.iban"),
        ("items", clear, "customers.iban"),
        ("whole", MARKER, "iban"),
        ("former", MARKER, "iban"),
        ("whole", MARKER * 10_000, "iban"),
        ("whole", MARKER * 70_000, "the data"),
        ("several", MARKER, "the data"),
        ("several", {"rows": [ada, clear]}, "rows[].iban"),
        ("several", {"rows": [], "by_name": {"a": clear}}, "by_name.*.iban"),
        ("several", {"rows": [], "notes": {MARKER: "x"}}, "notes"),
        ("several", {"rows": [], "secrets": {"pin": 1}}, "secrets"),
    ]
    for type_, data, place in cases:
        with pytest.raises(RequestRefused) as refused:
            client.submit(type_, data)
        assert (refused.value.status, refused.value.code) == (422, "not_encrypted")
        assert f"{type_} requires encryption, but {place} is not encrypted" in str(refused.value)
        assert not shows(str(refused.value))
    assert list(client.tasks()) == []


@pytest.mark.usefixtures("served")
def test_no_way_of_submitting_lets_a_clear_value_pass(quorate_cluster, client):
    @task("parent")
    async def parent(context: Context) -> None:
        await context.step("child", Submission("whole", MARKER))

    quorate_cluster.serve(parent)

    # A connection's later submissions take a shortcut.
    with httpx.Client(base_url=quorate_cluster.url, trust_env=False) as http:
        for data, status in [(MARKER, 422), (SEALED, 201), (MARKER, 422)]:
            assert http.post("/tasks", json={"type": "whole", "data": data}).status_code == status
    with pytest.raises(RequestRefused, match="requires encryption"):
        client.submit_many([whole.submission(MARKER), Submission("whole", MARKER)])
    with pytest.raises(RequestRefused, match="requires encryption"):
        client.put_schedule("nightly", Submission("whole", MARKER), every=60)
    with pytest.raises(TaskFailed, match="requires encryption"):
        parent.submit().result(timeout=60)
    assert sorted(each["type"] for each in client.tasks()) == ["parent", "whole"]


async def changes(cluster, *handlers, **options):
    async with Client(cluster.url) as client:
        found = apply_declarations(client, {"shop": handlers}, ApplyOptions(**options))
        return [each[:3] async for each in found]


async def test_only_apply_changes_the_rule(quorate_cluster, client):
    lenient = task("strict", require_encryption=False)(strict.function)
    created = [("encryption", "strict", "created")]

    assert await changes(quorate_cluster, strict, dry_run=True) == created
    assert await changes(quorate_cluster, strict) == created
    assert await changes(quorate_cluster, strict) == []
    quorate_cluster.serve(lenient)  # A worker with older code.
    assert client.call("encryption_rules") == {
        "rules": [{"type": "strict", "parameter": "customer", "clear": ["customer.name"]}]
    }
    assert await changes(quorate_cluster, lenient) == [("encryption", "strict", "deleted")]
    client.submit("strict", {"name": "Ada", "iban": MARKER}).result(timeout=60)


async def test_a_rule_that_cannot_hold_is_refused(quorate_cluster):
    def nothing(text: str) -> None:
        pass

    def endless(tree: Tree) -> None:
        pass

    for function, message in [(nothing, "none of its parameters"), (endless, "contains itself")]:
        with pytest.raises(ConfigurationError, match=message):
            await changes(quorate_cluster, task("t", require_encryption=True)(function))


@pytest.mark.long
async def test_a_node_that_has_just_started_learns_the_rule_first(start_cluster, monkeypatch):
    monkeypatch.setenv("QUORATE_SNAPSHOT_BYTES", "200000")
    cluster = await start_cluster(nodes=3, workers=0)
    first, second, _ = cluster.places
    async with cluster.client(first, patience_seconds=60) as client:
        await client.submit("filler", "x" * 300_000)  # The node then starts with the newest rules.
        await asyncio.to_thread(
            until, lambda: any(cluster.settings.data.glob(f"{first}/*.snapshot"))
        )
        await client.call("set_encryption_rule", {"type": "whole", "clear": []})
        await cluster.kill_all()
        await cluster.start_node(first)
        await client.call("cluster")
        submitting = asyncio.create_task(client.submit("whole", MARKER))
        await cluster.start_node(second)

        with pytest.raises(RequestRefused, match="requires encryption"):
            await submitting


def test_a_deep_value_of_a_type_that_contains_itself_is_encrypted():
    @task("walk")
    def walk(tree: Tree) -> None:
        pass

    tree = Tree(MARKER, [])
    for _ in range(30):
        tree = Tree(MARKER, [tree])

    assert not shows(walk.submission(tree).data)
