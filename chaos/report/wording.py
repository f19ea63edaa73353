"""Formats the items of a checker's counterexample: requests, events, node statuses and faults."""

from __future__ import annotations

import json
import math
from collections.abc import Mapping
from typing import Any

from quorate.base.values.events import Event
from quorate.chaos.checkers.evidence import Entry, Fault, Observation
from quorate.chaos.lab.history import Row

_VALUE_CHARACTERS_MAX = 200
_EVENT_FIELDS = ("task_id", "status", "worker_id", "lease_token", "attempt", "error")


def moment(at: float) -> str:
    """A time of the run's clock as text: `+2.88 s`."""
    return f"{at:+.2f} s"


def format_witness(witness: Any) -> str:
    """Format one item of a counterexample."""
    match witness:
        case Row():
            return _format_row(witness)
        case Event():
            fields = {name: getattr(witness, name) for name in _EVENT_FIELDS}
            fields["name"] = witness.step
            details = ", ".join(f"{name} {value}" for name, value in fields.items() if value)
            return f"entry {witness.index}, term {witness.term}: {witness.kind}, {details}"
        case Observation():
            return (
                f"{moment(witness.at)} {witness.node} reports: {witness.role}, term {witness.term},"
                f" applied index {witness.applied_index}, state {witness.state_hash[:16]}…"
            )
        case Fault():
            return format_fault(witness)
        case Entry():
            size = "no command" if witness.command is None else f"{len(witness.command)} bytes"
            return f"entry {witness.index}, term {witness.term}: {size}"
        case _:
            return _shorten(witness)


def format_fault(fault: Fault) -> str:
    """A fault with its target, times and measured effects."""
    return (
        f"{fault.name} on {fault.target}, {moment(fault.injected)} to {moment(fault.healed)}"
        f" ({format_effects(fault.bites)})"
    )


def format_effects(effects: Mapping[str, int]) -> str:
    """The measured effects of a fault as text."""
    counts = ", ".join(f"{what}: {count:,}" for what, count in effects.items())
    return counts or "nothing was counted"


def _format_row(row: Row) -> str:
    returned = moment(row.returned) if math.isfinite(row.returned) else "no response"
    args = {name: value for name, value in row.args.items() if name != "node"}
    node = row.node or row.args.get("node", "")
    index = f", index {row.index}" if row.index else ""
    return (
        f"{moment(row.invoked)} {row.process} to {node}: {row.f} {_shorten(args)};"
        f" {returned}: {row.type} {_shorten(row.value)}{index}"
    )


def _shorten(value: Any) -> str:
    text = value if isinstance(value, str) else json.dumps(value, ensure_ascii=False, default=str)
    is_too_long = len(text) > _VALUE_CHARACTERS_MAX
    return text[:_VALUE_CHARACTERS_MAX] + "…" if is_too_long else text
