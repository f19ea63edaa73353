"""The options with which a resume settles steps: `results`, `past`, `accept` and `fail`."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace

from quorate.base.values.step_values import SETTLED_MAX
from quorate.cluster.state_machine.read_only.searches.resume_preview import Settled
from quorate.cluster.state_machine.tasks.commands import Retry
from quorate.conversion import step_results
from quorate.conversion.encryption.envelopes import has_envelope
from quorate.gateway.responses.steps import check_step_name
from quorate.gateway.schema.problems import FieldError, Problem
from quorate.gateway.submitting.submissions import bounded
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Check
from quorate.protocol.validation.fields import Field, FieldValues
from quorate.protocol.wire.encoding import Format, decode_stored, encode

_check_names = field_types.list_of(check_step_name, items_max=SETTLED_MAX)


def _read_listed(value: object) -> tuple[str, ...]:
    try:
        names = json.loads(field_types.string.read(value))
    except (ValueError, RecursionError):
        raise field_types.refused('must be a list in JSON, such as ["charge#1"]') from None
    return _check_names.read(names)


RESULTS = Field(
    "results",
    field_types.object_of(check_step_name, field_types.anything, entries_max=SETTLED_MAX),
    "Give these steps their results, so that they do not run again. Each must be a step that the "
    "resume would run again, such as a paused one, or have a placeholder or a result that was "
    "given before.",
)
PAST = Field(
    "past",
    _check_names,
    "These completed compensations have undone nothing, so go on past them. They are discarded, "
    "and get new keys. Without `from`, they must be the last steps.",
)
ACCEPT = Field(
    "accept",
    _check_names,
    "Let the next replay give these steps other inputs than they were saved with. With filters, "
    "they must have completed.",
)
FAIL = Field(
    "fail",
    _check_names,
    "Let these paused steps fail with their last errors, so that the handler gets the failures.",
)
OPTIONS = (RESULTS, PAST, ACCEPT, FAIL)
QUERIED = tuple(
    Field(
        option.name,
        Check(_read_listed, {"type": "string"}),
        f"The names of the steps in a resume's `{option.name}`, as a list in JSON.",
    )
    for option in OPTIONS
)

_GIVEN = (
    "A STEP THAT GETS ITS RESULT DOES NOT RUN AGAIN, and the workflow goes on as if it had returned"
    " that. Check that it has had its whole effect, and that this was not undone."
)
_PASSED = (
    "The workflow goes on AS IF THESE COMPENSATIONS HAD UNDONE NOTHING. If one has undone a"
    " payment, the work is done unpaid."
)
_ACCEPTED = (
    "A completed step whose inputs are accepted keeps its result, and DOES NOT RUN FOR THE NEW"
    " INPUTS. Check that they stand for the same work, and not for another item."
)
_FAILED = (
    "The handler gets the failure, and MAY UNDO THE EARLIER STEPS. The failed step may have had its"
    " effect all the same, so check that first."
)
_MAY_REPEAT = (
    "An unfinished step whose inputs are accepted runs with the new ones under its old key, so ITS"
    " EFFECT MAY REPEAT, or be taken for the earlier call."
)


def with_options(retry: Retry, fields: FieldValues, body_format: Format | None = None) -> Retry:
    """*retry* with the steps that *fields* settle. A preview has no body, and only their names."""
    results: dict[str, bytes] = dict.fromkeys(fields.get(RESULTS, ()), b"")
    if results and body_format is not None:
        # Otherwise a worker could take a value for one of its own forms, and import its classes.
        values = fields[RESULTS].items()
        results = {name: encode(step_results.escaped(one), body_format) for name, one in values}
        bounded(b"".join(results.values()), RESULTS.name)
    return replace(
        retry,
        accepted=fields.get(ACCEPT, ()),
        past=fields.get(PAST, ()),
        failed=fields.get(FAIL, ()),
        results=tuple(results.items()),
        content_type=str(body_format) if results and body_format else None,
    )


def check_encrypted(retry: Retry) -> None:
    """Refuse a clear result for a workflow with encrypted values, before it gets into the log."""
    for name, result in retry.results:
        value = decode_stored(result, retry.content_type or "")
        if value is not None and not has_envelope(value):
            detail = (
                f"task {retry.task_id} has encrypted values, but the result for {name!r} is not"
                " encrypted: give it with `quorate resume --result`, or a client, that has the key"
            )
            raise Problem("not_encrypted", detail, errors=[FieldError(RESULTS.name, detail)])


def warnings_of(settled: Settled) -> Iterator[str]:
    """What a person must check before a resume settles these steps."""
    applies = {
        _GIVEN: settled.given,
        _PASSED: settled.passed,
        _FAILED: settled.failed,
        _ACCEPTED: settled.accepted,
        _MAY_REPEAT: settled.may_repeat,
    }
    return (text for text, is_so in applies.items() if is_so)
