"""Refuses clear data for the task types that require encryption, before it gets into the log.

A *place* is a path into a task's data, such as `.user.cards[]`. The node has no key, so it only
checks that each place has the form of an encrypted value, unless the rule allows it in clear.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Set
from functools import lru_cache
from typing import Any

from quorate.base.values.new_task import TaskSpec
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.messages.sending import Send
from quorate.cluster.state_machine.resubmitting.commands import Resubmit
from quorate.cluster.state_machine.schedules.commands import PutSchedule
from quorate.cluster.state_machine.tasks.commands import Submit, SubmitEach
from quorate.cluster.state_machine.tasks.required_encryption import EncryptionRule
from quorate.cluster.state_machine.workflows.commands import AddSteps
from quorate.conversion.encryption.envelopes import ARGUMENT, TAG, is_envelope, is_marked
from quorate.gateway.schema.problems import FieldError, Problem
from quorate.protocol.wire.encoding import decode_stored
from quorate.protocol.wire.offload import INLINE_BYTES_MAX, run_on_thread

_BY_NAME = "*"  # The `argument` of data that has the arguments by name.
_CIPHERTEXT = re.compile(r"(gcm|siv):[0-9a-z]{1,8}:[A-Za-z0-9+/]{22,}={0,2}")
_BEFORE_SEPARATOR = re.compile(r"(?=\.|\[\])")
_PLACE_CHARACTERS_MAX = 200

_Checked = list[tuple[EncryptionRule, TaskSpec, bytes]]


async def check(command: Command[Any], rules: Mapping[str, EncryptionRule]) -> None:
    """Check the tasks that *command* adds, now or on a schedule.

    Raises:
        Problem: `not_encrypted`, with the first place that is in clear.
    """
    if isinstance(command, Submit | SubmitEach | AddSteps | Send | Resubmit):
        added = [(new.spec, new.payload) for new in command.tasks]
    elif isinstance(command, PutSchedule):
        added = [(command.definition.spec, command.definition.payload)]
    else:
        return
    checked = [(rules[spec.type], spec, payload) for spec, payload in added if spec.type in rules]
    if sum(len(payload) for _, _, payload in checked) > INLINE_BYTES_MAX:
        await run_on_thread(_check_all, checked)
    else:
        _check_all(checked)


def _check_all(checked: _Checked) -> None:
    for rule, spec, payload in checked:
        # `place` is None if all is encrypted, and "" if the data as a whole is not.
        if not spec.is_large:
            arguments = _by_name(rule, decode_stored(payload, spec.content_type), spec.argument)
            place = _first_in_clear(arguments, "", *_places_of(rule))
        else:  # Large data is not read. It is trusted if it has the form that typed clients send.
            place = None if spec.argument == _BY_NAME else ""
        if place is not None:
            name = place.removeprefix(".")[:_PLACE_CHARACTERS_MAX] or "the data"
            detail = (
                f"the type {rule.type} requires encryption, but {name} is not encrypted: submit the"
                " task through its handler, or encrypt the value yourself"
            )
            raise Problem("not_encrypted", detail, errors=[FieldError("data", detail)])


def _by_name(rule: EncryptionRule, data: Any, argument: str | None) -> Any:
    """The handler's arguments by name, or else the data as it is."""
    if is_marked(data):  # Encrypted data may carry the task's `argument` in a key of its own.
        data = dict(data)
        argument = data.pop(ARGUMENT)
        if list(data) != [argument]:
            return data
        data = data[argument]
    name = None if argument == _BY_NAME else (rule.parameter or argument)
    return data if name is None else {name: data}


@lru_cache(maxsize=256)
def _places_of(rule: EncryptionRule) -> tuple[Set[str], Set[str]]:
    """The places that may be clear, and those that contain one. Each begins with a dot."""
    clear = {f".{place}" for place in rule.clear}
    parents = {place[: end.start()] for place in clear for end in _BEFORE_SEPARATOR.finditer(place)}
    return clear, parents | {""}


def _first_in_clear(value: Any, place: str, clear: Set[str], parents: Set[str]) -> str | None:
    """The first place at or below *place* that is not encrypted although it must be."""
    if value is None or place in clear:
        return None
    if is_envelope(value):
        return None if _CIPHERTEXT.fullmatch(str(value[TAG])) else place
    if type(value) is list:
        parts = ((f"{place}[]", item) for item in value)
    elif type(value) is not dict:
        return place
    elif (anywhere := f"{place}.*") in parents or anywhere in clear:
        parts = ((anywhere, item) for item in value.values())
    else:
        parts = ((f"{place}.{key}", item) for key, item in value.items())
    results = (_first_in_clear(item, path, clear, parents) for path, item in parts)
    found = next(filter(None, results), None)
    # Inside a place that has nothing in clear, the keys may be secret too, so name only the place.
    return found if found is None or place in parents else place
