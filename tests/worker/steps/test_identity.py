"""A step gets the result that was saved for it, or the run stops."""

from __future__ import annotations

import threading
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial

import pytest

from quorate import BlockingClient, GiveUp, task
from tests.shared_list import SharedList
from tests.worker.steps.flows import double
from tests.worker.steps.trail import begun_by_0_9_0, begun_earlier, settle, started

hash_seed = [0]


@dataclass(frozen=True)
class Customer:
    """Like a string in another process, it has another hash after each change of `hash_seed`."""

    name: str

    def __hash__(self):
        return hash((ord(self.name), hash_seed[0]))

    def upper(self):
        return self.name.upper()


@dataclass
class Batch:
    by_country: dict[str, frozenset[Customer]]


def customers() -> set[Customer]:
    return set(map(Customer, "abcdefgh"))


def batch() -> Batch:
    return Batch({"de": frozenset(customers())})


@pytest.mark.slow
@pytest.mark.parametrize("source", ["step", "nested", "difference", "data", "signal"])
def test_a_loop_over_a_decoded_set_has_one_order(quorate_cluster, source):
    charged = SharedList()

    @task("flow")
    async def flow(context, given: set[Customer]):
        sets = {
            "step": await context.step("load", customers),
            "nested": (await context.step("load", batch)).by_country["de"],
            "difference": given - {Customer("z")},
            "data": given,
            "signal": await context.signal("more", set[Customer]),
        }
        hash_seed[0] += 1
        for each in sets[source]:
            await context.step("charge", charged.append, each.name)
            await context.step("pause", double, 1)

    handle = flow.submit(customers())
    handle.signal("more", customers())
    quorate_cluster.serve(flow, double)

    assert (handle.ended(timeout=30)["status"], "".join(charged)) == ("completed", "abcdefgh")


def test_a_fan_out_over_a_decoded_set_keeps_its_results_apart(quorate_cluster):
    @task("upper")
    async def upper(customer: Customer, _others: set[Customer]) -> str:
        return customer.upper()

    @task("flow")
    async def flow(context):
        hash_seed[0] += 1
        items = await context.step("load", customers)
        results = await context.all(context.step("upper", upper, each, items) for each in items)
        return {each.name: result for each, result in zip(items, results, strict=True)}

    result = started(quorate_cluster, flow, upper).result(timeout=30)

    assert result == {name: name.upper() for name in "abcdefgh"}


@task("negate")
async def negate(number: int) -> int:
    return -number


def capturing(value):
    return lambda: bool(value)


FORMS = {
    "argument": lambda item: (str.upper, item),
    "closure": lambda item: (lambda: item.upper(),),  # noqa: PLW0108 - The form under test.
    "partial": lambda item: (partial(str.upper, item),),
    "record": lambda item: (len, {"to": [Customer(item)]}),
    "long text": lambda item: (len, "x" * 1_000 + item + "x" * 1_000),
    "child": lambda item: (double, ord(item)),
    "type of child": lambda item: (double if item == "a" else negate, 1),
    "submission": lambda item: (double.submission(ord(item)),),
}


@pytest.mark.slow
@pytest.mark.parametrize("form", FORMS)
def test_a_run_that_swaps_two_steps_leaves_the_task_to_another(quorate_cluster, form):
    used = SharedList()

    @task("flow")
    async def flow(context):
        order = "ba" if context.deliveries == 2 else "ab"
        steps = [context.step("work", *FORMS[form](item)) for item in order]
        await context.all([*steps, context.step("pause", double.using(delay=10), 1)])
        await context.step("use", used.append, order)

    handle = started(quorate_cluster, flow, double, negate)
    quorate_cluster.advance(20)

    assert used == ["ab"]
    (error,) = filter(None, (each.get("error") for each in BlockingClient().task_events(handle.id)))
    assert error.startswith("steps_changed: step 'work#")


@pytest.mark.slow
@pytest.mark.parametrize("mode", [None, "inputs"])
def test_an_older_workflow_stops_at_a_mix_up_under_counted_names(quorate_cluster, mode):
    @task("flow", match_steps=mode)
    async def flow(context):
        for number, name in enumerate("ab" if context.deliveries == 2 else "ba"):
            await context.step(f"pay {number}", capturing({"to": name}))
        await context.step("pause", double, 1)

    assert "steps_changed" in begun_earlier(quorate_cluster, flow, double, replay=4).task()["error"]


def reordering(second, charged, **options):
    @task("flow", **options)
    async def flow(context):
        for number, name in enumerate("abcd" if context.deliveries == 1 else second):
            if number == 2:
                await context.signal("go")
            await context.step("charge", charged.append, name)

    return flow


@pytest.mark.parametrize("second", ["badc", "cdab", "cadb", "acdb"])
def test_a_loop_that_goes_on_in_another_order_charges_nobody_twice(quorate_cluster, second):
    charged = SharedList()
    handle = started(quorate_cluster, reordering(second, charged))

    handle.signal("go")
    settle(quorate_cluster)

    assert (handle.status(), len(charged)) == ("failed", len(set(charged)))
    assert "steps_changed" in handle.task()["error"]


@pytest.mark.slow
@pytest.mark.parametrize("modes", [("inputs", "inputs"), (None, "inputs"), ("inputs", None)])
def test_steps_that_match_by_inputs_may_come_in_any_order(quorate_cluster, modes):
    charged = SharedList()
    flow = reordering("cadb", charged, match_steps=modes[0])
    handle = started(quorate_cluster, flow)

    flow.match_steps = modes[1]
    handle.signal("go")

    assert (handle.ended(timeout=30)["warnings"], "".join(charged)) == ([], "abcd")


def test_the_key_of_a_step_that_matches_by_inputs_follows_its_item(quorate_cluster):
    bank = {}

    def charge(context, amount):
        bank.setdefault(context.step_key, amount)
        if context.deliveries == 1:
            raise OSError("the answer is lost")

    @task("flow", match_steps="inputs")
    async def flow(context):
        for amount in [1.5, 2.5, 2.5][:: 1 if context.deliveries == 1 else -1]:
            await context.step("charge", charge, context, amount)

    started(quorate_cluster, flow)

    assert sorted(bank.values()) == [1.5, 2.5, 2.5]


def test_steps_that_match_by_number_ignore_their_inputs(quorate_cluster):
    handle = started(quorate_cluster, reordering("bacd", [], match_steps="number"))

    handle.signal("go")

    assert (handle.result(timeout=30), handle.task()["warnings"]) == (None, [])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("argument", "warnings"),
    [
        (lambda context, _seen: (context, datetime.now(UTC), threading.Lock()), 0),
        (lambda _context, seen: seen, 1),
    ],
    ids=["left out", "filled by the steps"],
)
def test_inputs_that_change_with_each_run_are_no_mix_up(quorate_cluster, argument, warnings):
    calls = []

    @task("flow")
    async def flow(context):
        seen = []
        note, count = seen.append, calls.append
        for _ in range(3):
            for _ in range(2):
                given = argument(context, seen)
                await context.step("work", lambda _: (note(1), count(1)), given)
            await context.step("pause", double, 1)

    handle = begun_by_0_9_0(flow)  # The steps of a newer workflow cannot fill its list.
    quorate_cluster.serve(flow, double)
    ended = handle.ended(timeout=30)

    assert (ended["status"], ended["deliveries"], len(calls)) == ("completed", 5, 6)
    assert len(ended["warnings"]) == warnings


@pytest.mark.slow
def test_a_cache_that_functions_fill_is_no_mix_up_in_an_older_workflow(quorate_cluster):
    @task("flow")
    async def flow(context):
        cache = {}
        for _ in range(3):
            for host in "ab":
                await context.step("ping", dict.setdefault, cache, host)
            await context.step("pause", double, 1)

    handle = begun_by_0_9_0(flow)
    quorate_cluster.serve(flow, double)
    ended = handle.ended(timeout=30)

    assert (ended["status"], ended["deliveries"]) == ("completed", 5)


async def shuffles(context):
    numbers = [1, 2] if context.deliveries == 1 else [2, 1]
    await context.all(context.step("child", double, each) for each in numbers)


async def changes_a_kind_once(context):
    await (context.sleep("a", 0) if context.deliveries == 2 else context.step("a", int))


@pytest.mark.parametrize(
    ("function", "error"),
    [
        (shuffles, "the order has changed"),
        (changes_a_kind_once, "is a sleep"),
    ],
)
def test_a_test_of_replays_fails_for_what_would_stop_later(quorate_cluster, function, error):
    flow = task("flow")(function)
    quorate_cluster.serve(flow, double, replay=True)
    flow.submit()

    with pytest.raises(GiveUp, match=error):
        quorate_cluster.run_until_idle()


def test_an_unknown_way_to_match_is_refused():
    with pytest.raises(ValueError, match="must be 'inputs' or 'number', not 'input'"):
        task("flow", match_steps="input")(shuffles)
