"""A fast path for the `add_steps` calls of one WebSocket message.

It takes the calls that save only the beginning or the result of one function. They share an asyncio
task and a batch of proposals. Each call has its own command, and gets the reply that
`steps.add_steps` would give. A call whose outcome is None is left to that handler.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from functools import partial
from typing import Any, cast

import msgspec

from quorate.base.values.step_values import (
    FIRST_REPLAY,
    OPEN,
    StepCursor,
    StepPage,
    newest_replay,
)
from quorate.cluster.results import Committed
from quorate.cluster.state_machine.bodies import BodiesMissing
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewAttempt, NewStep
from quorate.cluster.state_machine.workflows.queries import GetSteps
from quorate.gateway.access.permits import renewed_caller
from quorate.gateway.access.roles import Roles
from quorate.gateway.resources.attempts import LEASE_TOKEN
from quorate.gateway.resources.new_steps import INPUTS, KNOWN_CURSOR, NAME, REPLAY
from quorate.gateway.resources.steps import page_after_adding
from quorate.gateway.resources.tasks import TASK_ID
from quorate.gateway.responses.steps import cursor_of, serialize_page
from quorate.gateway.schema import problems
from quorate.gateway.schema.outcomes import write_headers
from quorate.gateway.schema.problems import Problem
from quorate.gateway.server.service import Service
from quorate.gateway.submitting.submit_groups import Outcome
from quorate.protocol.validation.field_types import Invalid
from quorate.protocol.wire.encoding import Format, pack
from quorate.protocol.wire.frames import CallFrame, packed_reply

_MSGPACK = str(Format.MSGPACK)
_FIRST_ATTEMPT = NewAttempt()

_log = logging.getLogger(__name__)


class _Function(msgspec.Struct, forbid_unknown_fields=True):
    name: str
    result: Any = None
    attempt: Any = None
    inputs: str | msgspec.UnsetType = msgspec.UNSET


class _SaveRequest(msgspec.Struct, forbid_unknown_fields=True):
    id: str
    lease_token: int
    steps: tuple[_Function]
    cursor: str | None = None
    continues: bool = False
    replay: int = FIRST_REPLAY


def fits(call: CallFrame) -> bool:
    """Whether this `add_steps` call has no options, and saves just one result or beginning."""
    steps = call.fields.get("steps")
    if call.extras or type(steps) is not list or len(steps) != 1:
        return False
    step = steps[0]
    if type(step) is not dict:
        return False
    if "result" in step:
        return "attempt" not in step
    return step.get("attempt") == {}  # The beginning of a first attempt, without options.


async def save(service: Service, calls: Sequence[CallFrame], roles: Roles) -> list[Outcome]:
    """Save the steps of *calls*, and return the outcome of each."""
    outcomes: dict[int, Outcome] = dict.fromkeys([call.number for call in calls])
    try:
        if (caller := renewed_caller()) is not None:
            caller.check_roles(roles)
        if caller is not None and caller.is_limited:
            return [None] * len(calls)
        newest = newest_replay(service.rules)
        valid = {call.number: _command(call) for call in calls}
        commands = {number: one for number, one in valid.items() if one and one.replay <= newest}
        results = await service.propose_each(commands.values())
        for (number, command), result in zip(commands.items(), results, strict=True):
            outcomes[number] = _outcome(service, number, command, result)
    except Exception as error:  # noqa: BLE001 - The caller needs a reply to every call.
        failure = _problem(error)
        return [outcome or failure for outcome in outcomes.values()]
    return list(outcomes.values())


def _command(call: CallFrame) -> AddSteps | None:
    """Return None if the call is invalid. No result is too large: only small frames are grouped."""
    try:
        saving = msgspec.convert(call.fields, _SaveRequest)
        (step,) = saving.steps
        inputs = None if step.inputs is msgspec.UNSET else INPUTS.check.read(step.inputs)
        result = pack(step.result) if step.attempt is None else None
        attempt = None if step.attempt is None else _FIRST_ATTEMPT
        return AddSteps(
            TASK_ID.read(saving.id),
            LEASE_TOKEN.check.read(saving.lease_token),
            (NewStep(NAME.check.read(step.name), result, inputs=inputs, attempt=attempt),),
            content_type=_MSGPACK,
            cursor=cursor_of(KNOWN_CURSOR.check.read(saving.cursor)),
            continues=saving.continues,
            replay=REPLAY.check.read(saving.replay),
        )
    except (msgspec.ValidationError, Invalid, Problem):
        return None


def _outcome(
    service: Service, number: int, command: AddSteps, result: Committed[Any] | Exception
) -> Outcome:
    """The problem or the packed reply of a call, or else a handler that reads its larger reply."""
    if isinstance(result, Exception):
        return _problem(result)
    if isinstance(result.reply, Refused):
        return problems.of_refusal(result.reply, write_headers(result))
    machine = service.replica.machine
    cursor = cast("StepCursor | None", command.cursor)
    try:
        page = machine.answer(GetSteps(command.task_id, cursor, limit=1))
    except BodiesMissing:
        page = None
    if page is None or not _is_small(page, command.steps[0]):
        return partial(page_after_adding, command, result.index)
    return packed_reply(number, 200, pack(serialize_page(page)), machine.applied_index)


def _is_small(page: StepPage, new: NewStep) -> bool:
    """Whether *page* has only the new step. Larger pages must wait for the loop and send buffer."""
    if page.more or page.progress or page.discarded or page.warnings or not page.steps:
        return False
    step = page.steps[0]
    return step.result == new.result and (step.content_type == _MSGPACK or step.status is OPEN)


def _problem(error: Exception) -> Problem:
    return problems.of_failure(error, "call 'add_steps'", _log).with_traceback(None)
