"""Commits the consecutive `submit` calls of one WebSocket message as one command.

The calls then share an asyncio task, a proposal and a step of the state machine. Each call is still
accepted or refused separately, and gets the reply that `tasks.submit` would give.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence

from quorate.cluster.results import Committed
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.new_task import NewTask
from quorate.cluster.state_machine.tasks.commands import SubmitEach, SubmittedTask
from quorate.cluster.state_machine.tasks.submissions import SUBMIT_EACH_FROM
from quorate.gateway.access.permits import current_caller
from quorate.gateway.access.roles import Roles
from quorate.gateway.resources import submissions
from quorate.gateway.resources.task_options import ALL_OPTIONS_FROM, rules_needed
from quorate.gateway.resources.task_responses import GONE
from quorate.gateway.schema import problems
from quorate.gateway.schema.outcomes import write_headers
from quorate.gateway.schema.preferences import MINIMAL
from quorate.gateway.schema.problems import Problem
from quorate.gateway.server.calls import Handler
from quorate.gateway.server.service import Service
from quorate.gateway.tracing.active import active
from quorate.gateway.wire.encoding import Format, pack
from quorate.gateway.wire.frames import Called, packed_reply

# The outcome of one call: its encoded reply, or an error. None means that the call must be run
# again on its own, outside the group. A handler finishes the call there.
Outcome = bytes | Problem | Handler | None

_EXTRAS = {"prefer": MINIMAL}
_MSGPACK = Format.MSGPACK

_log = logging.getLogger(__name__)


def is_enabled(service: Service) -> bool:
    """Whether calls may be grouped.

    They must run separately if tracing is on, if the caller's token is limited to some queues, or
    if the cluster's state machine version is too old.
    """
    caller = current_caller()
    is_limited = caller is not None and caller.is_limited
    return not is_limited and active() is None and service.rules >= SUBMIT_EACH_FROM


def fits(call: Called) -> bool:
    """Whether this `submit` call has no options other than `prefer: return=minimal`."""
    return call.extras == _EXTRAS


async def submit(service: Service, calls: Sequence[Called], roles: Roles) -> dict[int, Outcome]:
    """Submit the tasks of *calls*, and return the outcome for each call number."""
    outcomes: dict[int, Outcome] = {}
    tasks: dict[int, NewTask] = {}
    try:
        if (caller := current_caller()) is not None:
            caller.check_roles(roles)
        if not service.knows_rules:
            await service.learn_rules()
        defaults, rules = service.defaults, service.rules
        for call in calls:
            try:
                new = submissions.new_task(call.members, _EXTRAS, defaults, _MSGPACK, rules=rules)
                if rules < ALL_OPTIONS_FROM and rules_needed((new,), rules):
                    outcomes[call.number] = None
                else:
                    tasks[call.number] = new
            except Problem as problem:
                outcomes[call.number] = problem.with_traceback(None)
        if tasks:
            committed = await service.propose(SubmitEach(tuple(tasks.values())))
            for number, reply in zip(tasks, committed.reply, strict=True):
                outcomes[number] = _outcome(number, reply, committed)
    except Exception as error:  # noqa: BLE001 - The caller needs a reply to every call.
        failure = problems.of_failure(error, "call 'submit'", _log).with_traceback(None)
        return {call.number: outcomes.get(call.number, failure) for call in calls}
    return outcomes


def _outcome(
    number: int,
    reply: SubmittedTask | Refused,
    committed: Committed[tuple[SubmittedTask | Refused, ...]],
) -> Outcome:
    if isinstance(reply, Refused):
        if reply.refusal is Refusal.ID_CONFLICT:
            # The existing task with this id may have the same data in another encoding.
            # `tasks.submit` checks for that.
            return None
        return problems.of_refusal(reply, write_headers(committed))
    task_id, status, is_duplicate = reply
    value = {"id": task_id, "status": status or GONE, "success": True, "task_id": task_id}
    if is_duplicate:
        value["duplicate"] = True
    return packed_reply(number, 200 if is_duplicate else 201, pack(value), committed.index)
