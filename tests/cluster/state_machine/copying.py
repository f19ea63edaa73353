"""Copies a state machine through a snapshot and compares the two."""

from __future__ import annotations

import json
from copy import deepcopy

from quorate.cluster.state_machine import packing
from quorate.cluster.state_machine.idempotency.records import Keys
from quorate.cluster.state_machine.operations.records import Operations
from quorate.cluster.state_machine.records.tasks import steps_of
from quorate.cluster.state_machine.schedules.records import Schedules
from quorate.cluster.state_machine.snapshot.reader import Loader
from quorate.cluster.state_machine.snapshot.writer import dump
from quorate.cluster.state_machine.type_options.records import OptionsByType
from quorate.cluster.state_machine.workflows.records import Workflows
from tests.cluster.state_machine.invariants import check

NUMBERS = (
    "now", "lease_ms", "heartbeat_ms",
    "grace_until_ms",
    "machine_version",
    "calendar_offset_ms",
    "term_starts",
    "set_backs",
    "memory_bytes_max",
    "newest_number",
    "newest_arrival",
    "newest_token", "newest_body", "wall_leads",
    "bytes_used",
    "bytes_ended",
)  # fmt: skip
TALLY = ("by_status", "completed_ever", "removed_ever", "submitted_ever", "workers_active")


def load(sections, bodies=None):
    loader = Loader(bodies)
    for section in sections:
        loader.feed(section)
    return loader.finish()


def msgpacked(sections):
    """The sections after packing and unpacking, so that they share no objects with the original."""
    pack = packing.Packer().pack
    return [packing.unpack(pack(section)) for section in list(sections)]


def copy_of(machine):
    """Copy the state machine through a snapshot, and check that they are equal."""
    sections = list(dump(machine))
    copy = load(sections, deepcopy(machine.state.bodies))
    assert list(dump(copy)) == sections
    assert content_of(copy) == content_of(machine)
    assert check(copy) == []
    assert copy.next_deadline() == machine.next_deadline()
    return copy


def content_of(machine):
    """The content of all records as text, so that a comparison includes types and order."""
    state = machine.state
    lines = [f"{name}: {getattr(state, name)!r}" for name in NUMBERS]
    tables = state.tables
    lines.append(f"tally {values_of(tables.tally)}")
    lines += [repr(task) for task in tables.listing]
    lines += [f"{queue.name}: {queue.is_paused}" for queue in tables.queues]
    lines += [f"{key}: {worker!r}" for key, worker in tables.workers.items()]
    lines.append(f"suspended: {sorted(machine.worker_nodes.items())}")
    lines += [f"ring: after {state.ring.dropped}", *map(json.dumps, state.ring)]
    lines += [repr(record) for record in (*state.of(Operations), *state.of(Keys))]
    lines += map(repr, state.of(OptionsByType))
    lines += [repr(schedule) for schedule in state.of(Schedules)]
    lines += workflow_lines(state)
    return [*lines, f"sessions: {list(state.sessions)}, lost: {list(state.lost)}"]


def workflow_lines(state):
    workflows = state.of(Workflows)
    lines = [repr((workflows.newest, workflows.endings, workflows.cancellations))]
    for own in filter(None, map(steps_of, state.tables.listing)):
        lines += [slots_of(each) for each in (own, own.wait, *own.changes) if each]
    return lines


def slots_of(record):
    """The fields of a record, without its references. A compiled class has no `__slots__`."""
    names = getattr(record, "__mypyc_attrs__", None) or record.__slots__
    return repr([getattr(record, name) for name in names if name not in {"owner", "wait"}])


def values_of(tally):
    return {name: getattr(tally, name) for name in TALLY}
