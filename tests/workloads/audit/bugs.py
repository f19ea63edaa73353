"""Planted bugs in the audit trail, and in the dates of events."""

from __future__ import annotations

from contextlib import ExitStack

from quorate.chaos.simulation.bugs.patching import constant, planted, replace, replace_command
from quorate.cluster.state_machine.audit import recording, trail
from quorate.cluster.state_machine.commands import Noted
from tests.workloads.audit import invariants as rules
from tests.workloads.skipped_sections import skip_sections

PROFILE = "audited"


@planted("actions-not-recorded", removes=rules.RECORDED, profile=PROFILE)
def _actions_not_recorded(stack: ExitStack) -> None:
    replace(stack, recording, "has_changed", lambda _: lambda _reply, has_events: has_events)


@planted("repetitions-recorded", removes=rules.RECORDED, profile=PROFILE)
def _repetitions_recorded(stack: ExitStack) -> None:
    replace(stack, recording, "has_changed", constant(value=True))


@planted("unchanged-types-recorded", removes=rules.RECORDED, profile=PROFILE)
def _unchanged_types_recorded(stack: ExitStack) -> None:
    replace(stack, recording, "changing_subjects", lambda _: lambda _state, outer: outer.subjects)


@planted("messages-recorded-without-task", removes=rules.RECORDED, profile=PROFILE)
def _messages_recorded_without_task(stack: ExitStack) -> None:
    replace(stack, recording, "with_recipient", lambda _: lambda _state, subjects, _reply: subjects)


@planted("floods-displace-records", removes=rules.KEPT, profile=PROFILE)
def _floods_displace_records(stack: ExitStack) -> None:
    def oldest(partition: trail.ActionLog) -> trail.Record:
        return min(records[0] for records in partition.by_caller.values())

    replace(stack, trail.ActionLog, "first_to_go", lambda _original: oldest)


@planted("trail-unbounded", removes=rules.BOUNDED, profile=PROFILE)
def _trail_unbounded(stack: ExitStack) -> None:
    replace(stack, trail, "ACTION_BYTES_MAX", lambda _original: 1 << 60)


@planted("audit-retention-ignored", removes=rules.EXPIRING, profile=PROFILE)
def _audit_retention_ignored(stack: ExitStack) -> None:
    replace_command(stack, recording.SetAuditRetention, constant(Noted(is_news=True)))


@planted("trail-lost-in-snapshots", removes="a snapshot holds the trail", profile=PROFILE)
def _trail_lost_in_snapshots(stack: ExitStack) -> None:
    skip_sections(stack, "audit_records")
