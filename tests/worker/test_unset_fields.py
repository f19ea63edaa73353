"""The unset fields of a task's result stay unset, and keep their values."""

import base64
from typing import TypedDict

import pytest

from quorate import BlockingClient, Client, Context, task
from quorate.client.errors import RequestRefused
from quorate.conversion.annotations import Annotation, Misfit
from quorate.conversion.scrubbing import RunSecrets
from quorate.conversion.values import plain
from quorate.worker.steps.core.journal import Saved
from quorate.worker.steps.core.saved_results import converted
from quorate.worker.steps.versions import Rules
from tests.encryption.judge import KEY, MARKER, VARIABLE, shows
from tests.worker import patch_handlers as handlers
from tests.worker.patch_handlers import Address, Patch, rename
from tests.worker.working import working

pytestmark = pytest.mark.slow

KINDS = pytest.mark.parametrize(
    "kind", ["on_thread", "on_loop", "in_process", "encrypted", "in_batch"]
)
GIVEN = [{"name": "Ann", "plan": "free"}, {"address": {"zip_code": "1"}}, {}]


@pytest.fixture(autouse=True)
def _key(monkeypatch):
    monkeypatch.setenv(VARIABLE, KEY)


def given(patches):
    return [patch.model_dump(exclude_unset=True) for patch in patches]


def parent_of(child):
    @task("parent")
    def parent(context) -> list[dict]:
        patches = context.step("child", child, "Ann").result()
        context.step("pause", lambda: None).result()
        return given(patches["Ann"])

    return parent


def arrived(hint, value):
    returns = Annotation(hint, owner="a test", is_result=True)
    return returns.read_result(plain(returns.result_form(value)), returns.unset_text(value))


@KINDS
def test_a_handle_a_parent_and_a_test_get_the_fields_unset(quorate_cluster, kind):
    child = getattr(handlers, kind)
    parent = parent_of(child)
    quorate_cluster.serve(child, parent, replay=True)

    assert given(child.submit("Ann").result(timeout=60)["Ann"]) == GIVEN
    assert parent.submit().result(timeout=60) == GIVEN
    assert given(quorate_cluster.submitted(child)[0].result["Ann"]) == GIVEN


@KINDS
def test_a_parent_without_a_cluster_gets_the_fields_unset(kind):
    assert parent_of(getattr(handlers, kind))(Context()) == GIVEN


def test_a_reader_of_json_and_a_callback_get_all_fields(quorate_cluster):
    @task("callback")
    def callback(data: dict) -> dict:
        return data["result"]

    quorate_cluster.serve(rename, callback)
    handle = rename.using(notify=callback).submit("Ann")
    patch = handle.result(timeout=60)
    quorate_cluster.run_until_idle()

    whole = patch.model_dump(mode="json", by_alias=True)
    assert handle.task()["result"] == quorate_cluster.submitted(callback)[0].result == whole


def test_the_marks_of_an_encrypted_result_show_no_key(quorate_cluster):
    quorate_cluster.serve(handlers.encrypted)

    text = handlers.encrypted.submit(MARKER).ended(timeout=60)["result_unset"]

    assert text.startswith("gcm:one:")
    assert not shows(base64.b64decode(text.rpartition(":")[2]))


@task("many")
def many(count: int) -> list[Patch]:
    return [Patch(name="x" * 100) if at % 3 else Patch() for at in range(count)]


@task("count_set")
async def count_set(context) -> int:
    return sum(len(patch.model_fields_set) for patch in await context.step("many", many, 9_000))


@pytest.mark.long
async def test_small_and_large_results_keep_them_after_a_restart(start_cluster):
    cluster = await start_cluster(nodes=1, workers=0)
    async with Client(cluster.urls) as client:
        async with working(cluster.urls[0], rename, many, count_set):
            mapped = [patch async for patch in client.map(rename, ["Ann"] * 100)]
            small, large = await client.submit(rename, "Ann"), await client.submit(many, 9_000)
            before = await small.result(timeout=60), await large.result(timeout=60)
            assert await (await client.submit(count_set)).result(timeout=60) == 6_000
        (node,) = cluster.places
        await cluster.kill(node)
        await cluster.start_node(node)
        await cluster.wait_ready()

        after = await small.result(timeout=60), await large.result(timeout=60)
        assert (await client.result(large.id))[0]["plan"] == "free"

    assert after == before
    assert given([*mapped, after[0]]) == [{"name": "Ann"}] * 101
    assert given(after[1]) == [{}, {"name": "x" * 100}, {"name": "x" * 100}] * 3_000


@pytest.mark.parametrize("unset", ["", "é", 1, "a b"])
@pytest.mark.usefixtures("quorate_cluster")
def test_a_node_refuses_an_invalid_text(unset):
    body = {"id": rename.submit("Ann").id, "lease_token": 1, "unset": unset}

    with BlockingClient() as client, pytest.raises(RequestRefused, match="unset"):
        client.call("complete", body)


def test_a_result_without_unset_fields_has_no_text():
    returns = Annotation(list[Address], owner="a test", is_result=True)

    assert returns.unset_text([Address(city="a", zip="1")]) is None


def test_the_fields_inside_a_default_stay_unset():
    assert arrived(Patch, Patch()).address.model_fields_set == set()


def test_the_models_in_a_set_keep_their_own_unset_fields():
    addresses = {Address(city=str(n)) if n % 2 else Address(zip=str(n)) for n in range(50)}

    assert {(each, *each.model_fields_set) for each in arrived(set[Address], addresses)} == {
        (each, *each.model_fields_set) for each in addresses
    }


class Move(TypedDict):
    old: Address
    new: Address


def test_a_typed_dict_may_be_read_in_another_order():
    move = arrived(Move, {"new": Address(city="a"), "old": Address(zip="1")})

    assert given([move["old"], move["new"]]) == [{"zip_code": "1"}, {"city": "a"}]


def test_the_text_of_a_large_mapping_is_short():
    returns = Annotation(dict[int, Address], owner="a test", is_result=True)
    addresses = {n: Address(city="a") if n % 2 else Address() for n in range(5_000)}

    assert len(returns.unset_text(addresses)) < 1_000
    assert given(arrived(returns.hint, addresses).values()) == given(addresses.values())


@pytest.mark.parametrize("text", ["!", "AAAA", "eJw="])
def test_a_reader_refuses_an_invalid_text(text):
    with pytest.raises(Misfit, match="result_unset"):
        Annotation(Address, owner="a test", is_result=True).read_result({}, text)


@pytest.mark.parametrize(("version", "expected"), [(3, set(Patch.model_fields)), (4, {"name"})])
def test_a_workflow_in_flight_gets_all_fields_set_as_its_old_workers_do(version, expected):
    patch = Patch(name="Ann")
    step = {"kind": "task", "status": "completed", "added": 1, "position": 1}
    step |= {"result": plain(patch), "result_unset": rename.returns.unset_text(patch)}

    read = converted(Saved(step), rename.result_type, Rules(version), RunSecrets())

    assert read.model_fields_set == expected
