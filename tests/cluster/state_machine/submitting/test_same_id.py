"""Which submissions repeat an earlier one, and what a refusal names."""

import pytest

from quorate.base.values.new_task import (
    DIGEST_BYTES,
    LEFT_OUT_BITS,
    Idempotency,
    NewTask,
    Notify,
    Policy,
    TypeOptions,
    Unique,
    UniqueAmong,
)
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.cluster.state_machine.tasks.commands import DeleteTask, Submit
from tests.cluster.state_machine.copying import copy_of

# By the names in a mark.
OPTIONS = {
    "priority": {"priority": 9},
    "max_attempts": {"policy": Policy(max_attempts=1)},
    "timeout": {"policy": Policy(timeout_ms=30)},
    "ttl": {"policy": Policy(ttl_ms=30)},
    "retention": {"policy": Policy(retention_ms=30)},
    "requires": {"requires": ("gpu",)},
    "limits": {"limits": (("api", 1),)},
    "notify": {"notify": Notify("hook")},
    "meta.release": {"meta": (("release", "2"),)},
    "run_at": {"run_at_ms": 1 << 50},
    "on_dependency": {"runs_anyway": True},
}
FIXED = {
    "type": {"type": "other"},
    "queue": {"queue": "other"},
    "tenant": {"tenant": "other"},
    "key": {"key": "other"},
    "data": {"payload": b"other"},
}


def new(implicit, **fields):
    task = NewTask.of(**{"id": "a", "type": "t", "payload": b"1", "content_type": "json"} | fields)
    return task._replace(spec=task.spec._replace(implicit=implicit))


def key(*digests):
    return Idempotency("k", b"".join(each.ljust(DIGEST_BYTES) for each in digests))


def repeat(driver, first, second):
    """The refusal of *second*, or None. It goes to a state that was loaded from a snapshot."""
    driver.do(Submit((first,)))
    driver.machine = copy_of(driver.machine)
    reply = driver.do(Submit((second,)))
    if hasattr(reply, "refusal"):
        return reply.detail
    assert reply.tasks[0][::2] == ("a", True)
    return None


@pytest.mark.parametrize("name", OPTIONS)
@pytest.mark.parametrize("mark", [None, ()])
def test_a_deployment_may_add_an_option(driver, mark, name):
    assert repeat(driver, new(mark), new((name,), **OPTIONS[name])) is None
    assert driver.task("a").spec == new(mark).spec


@pytest.mark.parametrize("name", OPTIONS)
def test_a_deployment_may_remove_an_option(driver, name):
    assert repeat(driver, new((name,), **OPTIONS[name]), new(())) is None


def test_a_removed_option_may_give_way_to_the_default_of_a_node(driver):
    first = new(("max_attempts",), policy=Policy(1))
    second = new((), policy=Policy(7), left_out=LEFT_OUT_BITS["max_attempts"])

    assert repeat(driver, first, second) is None


@pytest.mark.parametrize("name", OPTIONS)
@pytest.mark.parametrize("mark", [None, ()])
def test_an_option_that_the_caller_chose_is_compared_and_named(driver, mark, name):
    refusal = repeat(driver, new(mark, **OPTIONS[name]), new(mark))

    assert f"`{name.partition('.')[0]}` differs" in refusal


def test_a_chosen_value_must_equal_an_earlier_implicit_one(driver):
    first = new(("run_at",), delay_ms=5)

    assert "`delay` differs" in repeat(driver, first, new((), delay_ms=6))


def test_an_unmarked_repetition_is_compared_with_all_options(driver):
    assert "`priority` differs" in repeat(driver, new(("priority",), priority=9), new(None))


@pytest.mark.parametrize("name", FIXED)
def test_some_fields_count_whatever_the_mark_says(driver, name):
    assert f"`{name}` differs" in repeat(driver, new((name,)), new((name,), **FIXED[name]))


def test_the_options_of_the_type_are_not_compared(driver):
    driver.do(SetTypeOptions(("t",), (TypeOptions("t", ttl_ms=9_000),)))
    first = new((), left_out=LEFT_OUT_BITS["ttl_ms"])

    assert repeat(driver, first, new(("priority",), priority=9)) is None


def test_the_tasks_of_one_command_are_compared_in_the_same_way(driver):
    reply = driver.do(Submit((new(()), new(("priority",), priority=9))))

    assert [each.is_duplicate for each in reply.tasks] == [False, True]


@pytest.mark.parametrize(
    ("digests", "is_same"),
    [((b"all", b"x"), True), ((b"x", b"chosen"), True), ((b"all",), True), ((b"chosen",), False)],
)
def test_a_key_that_has_outlived_its_task_needs_one_equal_digest(driver, digests, is_same):
    driver.do(Submit((new((), idempotency=key(b"all", b"chosen")),)))
    driver.do(DeleteTask("a"))

    reply = driver.do(Submit((new((), id="b", idempotency=key(*digests)),)))

    assert reply.refusal == ("task_deleted" if is_same else "idempotency_conflict")


def test_the_task_of_an_unmarked_key_decides_instead_of_its_digest(driver):
    first = new(None, idempotency=key(b"one"), priority=1)
    second = new(("priority",), id="b", idempotency=key(b"two", b"chosen"), priority=9)

    assert repeat(driver, first, second) is None


def test_the_refusal_of_a_key_names_the_field(driver):
    first, second = new((), idempotency=key(b"1")), new((), idempotency=key(b"2"), payload=b"2")

    assert repeat(driver, first, second) == (
        "the idempotency key 'k' stands for another body, in which `data` differs: use another key"
    )


def test_a_unique_task_says_nothing_about_the_body_of_its_key(driver):
    first = new((), idempotency=key(b"1"), unique=Unique(b"u", UniqueAmong.WAITING))

    assert "another body:" in repeat(driver, first, new((), idempotency=key(b"2")))
