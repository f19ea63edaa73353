"""Names the field that makes a call too large to be sent, and the limit of that field.

A node validates every call that reaches it. So this module looks only at what is larger than any
valid field.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.conversion.sizes import Oversized, exceeds
from quorate.protocol.validation.field_types import Invalid

_WITH_SIGNAL = ("signal", "send")  # The `name` in any other call follows the rule for queues.


def check_call_fields(call: str, body: Mapping[str, Any]) -> None:
    """Raise `Oversized` if a name in the *call*, or an option of one of its tasks, is huge."""
    for name in ("bucket",) if call in _WITH_SIGNAL else ("bucket", "name"):
        _check(name, body.get(name), like="queue")
    for name in ("type", "queue", "tenant"):
        _check(name, body.get(name), like=name)
    if call == "submit":
        check_options(body)
    elif call == "submit_batch":
        for number, task in enumerate(body["tasks"]):
            check_options(task, f"tasks[{number}].")
    elif "task" in body:
        check_options(body["task"], "task.")


def check_options(task: Mapping[str, object], prefix: str = "") -> None:
    """Raise `Oversized` if the type or an option in the body of a submission is huge."""
    options = {**task, "data": None}
    if exceeds(options, PAYLOAD_BYTES_MAX):
        for name, value in options.items():
            _check(prefix + name, value, like=name)


def _check(path: str, value: object, *, like: str) -> None:
    if not exceeds(value, PAYLOAD_BYTES_MAX):
        return
    # This import loads a part of the state machine, which other calls do not need.
    from quorate.protocol.validation.task_options import OPTIONS, TYPE  # noqa: PLC0415

    if field := TYPE if like == "type" else OPTIONS.get(like):
        try:
            field.check(list(value) if isinstance(value, tuple) else value)
        except Invalid as error:
            part, rule = error.errors[0]
            raise Oversized(f"{path}{part} {rule}") from None
