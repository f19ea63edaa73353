"""The table of task options agrees with its typed copies and with the state machine's records."""

import pytest

from quorate.base.values.new_task import LEFT_OUT_BITS, Extras, TaskSpec
from quorate.client.submissions import Backoff
from quorate.gateway.responses.options import given_options, returned_options
from quorate.gateway.schema.problems import Problem
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.gateway.submitting import submissions
from quorate.protocol.validation.task_options import OF_TYPE, OPTIONS, STORED
from quorate.protocol.wire.encoding import Format
from scripts.typed_options import stale_files

VALUES = {
    "queue": "q",
    "priority": 7,
    "max_attempts": 2,
    "backoff": {"initial": 1, "multiplier": 3, "max": 60, "jitter": 0.5},
    "timeout": 1.5,
    "ttl": 9,
    "retention": 0,
    "requires": ["arm", "gpu"],
    "meta": {"a": "b"},
    "key": "k",
    "key_on_failure": "hold",
    "tenant": "acme",
    "limits": {"db": 2},
    "unique": 60,
}


def new_task(**options):
    body = {"type": "t", "data": 0, **options}
    return submissions.new_task(body, {}, SubmitDefaults(), Format.JSON)


@pytest.mark.scan
def test_the_generated_options_are_those_of_the_table():
    assert [str(file) for file in stale_files()] == [], "run `make reference`"


def test_the_client_declares_the_members_of_backoff():
    assert Backoff.__annotations__.keys() == OPTIONS["backoff"].check.schema["properties"].keys()


def test_a_newer_option_is_stored_under_its_own_name():
    """`same_id.py` finds it by this name among the implicit options."""
    last = {TaskSpec: OPTIONS["implicit"].place, Extras: OPTIONS["debounce"].place}
    newer = [each for each in STORED if each.place > last.get(each.record, each.place)]

    assert [each.attribute for each in newer] == [each.name for each in newer]


def test_each_default_of_a_type_has_an_option():
    assert {option.attribute: option.bit for option in OF_TYPE} == LEFT_OUT_BITS


def test_the_documented_defaults_are_those_of_the_records():
    documented = [option for option in STORED if option.default is not None]

    assert [each.check(each.default) for each in documented] == [each.unset for each in documented]


def test_options_are_returned_as_they_were_given():
    task = new_task(**VALUES)

    assert returned_options(task).items() >= VALUES.items()
    assert given_options(task) == VALUES


def test_omitted_options_do_not_count_as_given():
    assert given_options(new_task(queue="default", meta={})) == {"queue": "default", "meta": {}}


def test_an_option_without_a_value_does_not_count_as_given_even_if_its_bit_is_missing():
    task = new_task()

    assert "timeout" not in given_options(task._replace(spec=task.spec._replace(left_out=0)))


def test_an_option_is_null_without_the_option_that_it_needs():
    assert returned_options(new_task())["key_on_failure"] is None
    assert returned_options(new_task(key="a"))["key_on_failure"] == "continue"


def test_submissions_with_their_own_options_share_one_record():
    first = new_task(key="a", meta={"n": "1"}, delay=1, unique=5, unique_key="a", tenant="x")
    second = new_task(key="b", meta={"n": "2"}, delay=2, unique=6, unique_key="b", tenant="x")

    assert first.spec is second.spec
    assert (second.extras.key, second.extras.meta, second.delay_ms) == ("b", (("n", "2"),), 2_000)
    assert first.extras.unique.digest != second.extras.unique.digest


def test_a_similar_submission_does_not_pass_on_its_tenant():
    assert [new_task(tenant=name).spec.tenant for name in "aba"] == ["a", "b", "a"]


@pytest.mark.parametrize(
    ("valid", "invalid"),
    [
        ({"key": "a"}, {"key": 1}),
        ({"key_on_failure": "hold", "key": "a"}, {"key_on_failure": "hold", "key": None}),
        ({"meta": {"a": "b"}}, {"meta": {"a": 1}}),
        ({"meta": {"a": "b"}}, {"meta": {"a": "b" * 1_025}}),
        ({"meta": {"a": "b"}}, {"meta": {"a" * 257: "b"}}),
        ({"key_on_failure": "hold", "key": "a"}, {"key_on_failure": "hold"}),
        ({"unique_key": "a", "unique": 1}, {"unique_key": "a"}),
        ({"delay": 1}, {"delay": 1, "run_at": "2030-01-31T12:00:00Z"}),
    ],
)
def test_a_cached_submission_does_not_hide_an_error_in_an_unshared_option(valid, invalid):
    new_task(**valid)

    with pytest.raises(Problem):
        new_task(**invalid)
