"""A task type belongs to its application: others change neither its options nor its encryption."""

from functools import partial

import pytest

from quorate import Client, ClusterFull, Encrypted, Limit, task
from quorate.base.errors import ConfigurationError
from quorate.cli.applying import ApplyOptions, apply_declarations, apply_types
from quorate.cluster.settings import ReplicaSettings

pytestmark = pytest.mark.slow


@pytest.fixture
async def client(quorate_cluster):
    async with Client(quorate_cluster.url) as opened:
        yield opened


def plain(module="tasks", name="pay", **options):
    def pay(card: str) -> None: ...

    pay.__module__ = module
    return {module: [task(name, **options)(pay)]}


def encrypted(module="tasks"):
    def pay(card: Encrypted[str]) -> None: ...

    pay.__module__ = module
    return {module: [task("pay", require_encryption=True)(pay)]}


async def apply(client, modules, application=None, **given):
    options = ApplyOptions(application=application, **given)
    changes = [each async for each in apply_declarations(client, modules, options)]
    return [each.note for each in (*changes, *await apply_types(client, modules, options))]


async def encrypted_types(client):
    return [rule["type"] for rule in (await client.call("encryption_rules"))["rules"]]


@pytest.mark.parametrize(("first", "second"), [("shop", "blog"), ("shop", None), (None, "blog")])
@pytest.mark.parametrize("dry_run", [False, True])
async def test_another_application_cannot_remove_the_encryption(client, first, second, dry_run):
    await apply(client, encrypted(), first)
    other = {"tasks": [*plain()["tasks"], Limit("crm", concurrency=1)]}

    with pytest.raises(ConfigurationError, match=r"the task type pay belongs to (shop:)?tasks"):
        await apply(client, other, second, dry_run=dry_run)

    assert (await encrypted_types(client), await client.limits()) == (["pay"], [])


async def test_without_applications_the_module_is_the_owner(client):
    await apply(client, plain("shop", ttl=60))

    with pytest.raises(ConfigurationError, match=r"--take-over shop$"):
        await apply(client, plain("blog"))

    assert await apply(client, plain("blog"), taken_over=("shop",)) == ["ttl: 60 -> unset"]
    assert await apply(client, plain("blog", ttl=5)) == ["ttl: unset -> 5"]


async def test_others_may_apply_a_type_unchanged_but_do_not_become_owners(client):
    await apply(client, plain(), "shop")

    assert await apply(client, plain(), "blog") == ["belongs to shop:tasks"]

    await apply(client, encrypted(), "shop")
    assert await encrypted_types(client) == ["pay"]


async def test_a_handler_can_move_within_its_application_or_be_imported(client):
    await apply(client, plain("a", ttl=1), "shop")
    await apply(client, plain("common", "mail", ttl=1))

    assert await apply(client, plain("b", ttl=2), "shop") == ["ttl: 1 -> 2"]
    assert await apply(client, {"web": plain("common", "mail")["common"]}) == ["ttl: 1 -> unset"]


async def test_without_applications_a_handler_can_move_within_its_package(client):
    await apply(client, plain("shop.a", ttl=1))

    assert await apply(client, plain("shop.b", ttl=2)) == ["ttl: 1 -> 2"]


async def test_a_former_name_moves_with_its_handler(client):
    await apply(client, plain("old", "old.pay"))

    notes = await apply(client, plain("new", "new.pay", former_names=["old.pay"]))

    assert notes == ['aliases: unset -> ["old.pay"]', 'aliases: unset -> ["new.pay"]']


async def test_a_pruned_type_is_free(client):
    await apply(client, plain(ttl=1), "blog")

    await apply(client, plain(name="blog.pay"), "blog", prune=True)

    assert await apply(client, plain(ttl=2), "shop") == ["ttl: 1 -> 2"]


async def test_an_application_may_have_more_types_than_one_worker_can_serve(client):
    handlers = [plain(name=f"pay{number}")["tasks"][0] for number in range(1_001)]

    await apply(client, {"tasks": [*handlers, Limit("crm", concurrency=1)]}, "shop", prune=True)

    assert [limit["name"] for limit in await client.limits()] == ["crm"]
    for name in ("pay0", "pay1000"):
        assert await apply(client, plain(name=name), "blog") == ["belongs to shop:tasks"]


@pytest.fixture
def small_memory(monkeypatch):
    settings = partial(ReplicaSettings, memory_bytes_max=1 << 20)
    monkeypatch.setattr("quorate.testing.cluster.ReplicaSettings", settings)


@pytest.mark.usefixtures("small_memory")
async def test_a_full_cluster_gets_the_limit_for_which_its_tasks_wait(quorate_cluster):
    async with Client(quorate_cluster.url, patience_seconds=0) as client:
        for count in (100, 1):
            with pytest.raises(ClusterFull):  # noqa: PT012
                while True:
                    tasks = [{"type": "pay", "limits": {"crm": 1}}] * count
                    await client.call("submit_batch", {"tasks": tasks})

        await apply(client, {"tasks": [*plain()["tasks"], Limit("crm", concurrency=1)]})

        assert [limit["name"] for limit in await client.limits()] == ["crm"]


@pytest.mark.parametrize("recorded", ["old", "old:tasks"], ids=["by the last release", "now"])
async def test_a_renamed_application_takes_its_types_over(client, recorded):
    await client.call("declare_types", {"application": recorded, "types": ["pay"]})
    assert await apply(client, plain(ttl=1), "old") == ["ttl: unset -> 1"]
    with pytest.raises(ConfigurationError, match=r"--take-over old:tasks$"):
        await apply(client, plain(), "new")

    await apply(client, plain(), "new", taken_over=("old:tasks",))

    assert await apply(client, plain(), "old") == ["belongs to new:tasks"]


@pytest.mark.parametrize(
    ("options", "ttl"),
    [({}, 60), ([], 60), ({"pay": None}, 60), ({"x": {}}, 60), ({"pay": {}}, None)],
)
async def test_a_registration_changes_only_the_types_that_its_options_name(client, options, ttl):
    await apply(client, encrypted())
    await client.call("set_type_options", {"options": {"pay": {"ttl": 60}}})

    await client.call("register", {"types": ["pay", "x"], "options": options})

    stored = {"options": {"pay": {"ttl": ttl}}, "dry_run": True}
    assert (await client.call("set_type_options", stored))["changed"] == []
    assert await encrypted_types(client) == ["pay"]


async def test_a_unique_key_counts_across_the_former_names_of_a_type(client):
    async def is_duplicate(type_):
        return (await client.submit(type_, unique="unfinished", unique_key=7)).is_duplicate

    await apply(client, plain(former_names=["charge"]))

    assert [await is_duplicate(type_) for type_ in ("charge", "erase", "pay")] == [0, 0, 1]
