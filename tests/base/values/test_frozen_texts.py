"""Messages that are read as data: each keeps its released text, and is read as it was written."""

import pytest

from quorate.base.values.frozen_texts import (
    BY_DEPENDENCY,
    INCOMPLETE,
    REJECTED,
    RESUBMITTED,
    STOPPED,
    TOO_DEEP,
    UNKNOWN_FIELD,
    ChosenRetry,
    FieldDetail,
    StepFailure,
    StopReason,
)
from quorate.cluster.state_machine.flow_control.pauses import PauseSubject
from quorate.worker.steps.errors import StepFailed


@pytest.mark.parametrize(
    ("prefix", "text"),
    [
        (BY_DEPENDENCY, "its dependency rest"),
        (INCOMPLETE, "resubmit_incomplete: rest"),
        (RESUBMITTED, "resubmitted: rest"),
        (REJECTED, "the cluster rejected a step: rest"),
        (TOO_DEEP, "nested deeper than rest"),
    ],
)
def test_a_prefix_recognises_its_own_messages_only(prefix, text):
    assert prefix.message("rest") == text
    assert [prefix.matches(other) for other in (text, f"x: {text}", None)] == [True, False, False]


def test_the_reason_of_a_stop_is_read_as_it_was_written():
    stop = StopReason("b", "has saved steps, but its data have changed")

    assert stop.to_error() == "retry_stopped: task b has saved steps, but its data have changed"
    assert StopReason.from_error(stop.to_error()) == stop


@pytest.mark.parametrize(
    ("error", "has_stopped"),
    [("retry_stopped: the child b is gone", True), ("a task b failed", False), (None, False)],
)
def test_other_errors_have_no_reason_of_a_stop(error, has_stopped):
    assert (STOPPED.matches(error), StopReason.from_error(error)) == (has_stopped, None)


@pytest.mark.parametrize(
    ("tenant", "text"), [(None, "limit api"), ("a b", "limit api of the tenant a b")]
)
def test_the_subject_of_a_pause_is_read_as_it_was_written(tenant, text):
    assert PauseSubject("api", tenant).to_text() == text
    assert PauseSubject.from_text(text) == ("api", tenant)


def test_a_retry_that_a_handler_has_chosen_is_recognised_with_and_without_a_reason():
    errors = [ChosenRetry.message(""), ChosenRetry.message("busy")]

    assert errors == ["Retry", "Retry: busy"]
    assert list(filter(ChosenRetry.matches, [*errors, "RetryError: busy", None])) == errors


def test_the_steps_and_the_error_of_a_failed_workflow_are_read_as_they_were_written():
    inner = StepFailed("it's#1", error="OSError: offline")
    outer = StepFailed("order#1", error=f"StepFailed: {inner}")
    line = f"StepFailed: {outer}{StepFailure.advice('a step')}"

    assert str(inner) == """step "it's#1" failed: OSError: offline"""
    assert StepFailure.steps_in(line) == ["order#1", "it's#1"]
    assert StepFailure.error_in(line) == "OSError: offline"


def test_a_cancelled_step_is_read_as_it_was_written():
    message = StepFailure.message("a#1", "cancelled", None)

    assert (message, StepFailure.steps_in(message)) == ("step 'a#1' was cancelled", ["a#1"])


def test_the_field_of_a_refusal_is_read_as_it_was_written():
    detail = FieldDetail("from", "task a has no step 'b: c'")

    assert detail.to_text() == "from: task a has no step 'b: c'"
    assert FieldDetail.from_text(detail.to_text()) == detail


def test_the_message_for_an_unknown_field_is_the_one_that_released_nodes_send():
    assert UNKNOWN_FIELD == "unknown field"
