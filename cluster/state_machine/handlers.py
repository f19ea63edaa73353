"""Imports every module that declares a command or a query, which completes the registry."""
# ruff: noqa: F401 - importing a module makes its declarations.

import quorate.cluster.state_machine.archive.commands
import quorate.cluster.state_machine.archiving.awaited
import quorate.cluster.state_machine.archiving.lost_blocks
import quorate.cluster.state_machine.archiving.part
import quorate.cluster.state_machine.archiving.removals
import quorate.cluster.state_machine.archiving.repairs
import quorate.cluster.state_machine.audit.part
import quorate.cluster.state_machine.audit.recording
import quorate.cluster.state_machine.calendar
import quorate.cluster.state_machine.debounce.part
import quorate.cluster.state_machine.disk.part
import quorate.cluster.state_machine.erasing.erasures
import quorate.cluster.state_machine.flow_control.changes
import quorate.cluster.state_machine.flow_control.pauses
import quorate.cluster.state_machine.flow_control.queries
import quorate.cluster.state_machine.general_commands
import quorate.cluster.state_machine.idempotency.idempotency_keys
import quorate.cluster.state_machine.maintenance.mode
import quorate.cluster.state_machine.maintenance.part
import quorate.cluster.state_machine.maintenance.refused_types
import quorate.cluster.state_machine.messages.sending
import quorate.cluster.state_machine.operations.archived_tasks
import quorate.cluster.state_machine.operations.bulk_operations
import quorate.cluster.state_machine.operations.deleting
import quorate.cluster.state_machine.operations.queries
import quorate.cluster.state_machine.operations.text_matches
import quorate.cluster.state_machine.output.appending
import quorate.cluster.state_machine.output.queries
import quorate.cluster.state_machine.owners.declared_types
import quorate.cluster.state_machine.owners.disowning
import quorate.cluster.state_machine.owners.in_force
import quorate.cluster.state_machine.owners.unapplied
import quorate.cluster.state_machine.read_only.event_queries
import quorate.cluster.state_machine.read_only.problems.queries
import quorate.cluster.state_machine.read_only.problems.remaining
import quorate.cluster.state_machine.read_only.searches.causes
import quorate.cluster.state_machine.read_only.searches.queries
import quorate.cluster.state_machine.read_only.searches.reach
import quorate.cluster.state_machine.read_only.searches.resume_preview
import quorate.cluster.state_machine.read_only.searches.waits
import quorate.cluster.state_machine.read_only.symptoms
import quorate.cluster.state_machine.read_only.wanted_slots
import quorate.cluster.state_machine.resubmitting.importing
import quorate.cluster.state_machine.resubmitting.keys
import quorate.cluster.state_machine.schedules.changes
import quorate.cluster.state_machine.schedules.due_occurrences
import quorate.cluster.state_machine.schedules.queries
import quorate.cluster.state_machine.scheduling.paused_queues
import quorate.cluster.state_machine.scheduling.queries
import quorate.cluster.state_machine.scheduling.workers
import quorate.cluster.state_machine.statistics.queries
import quorate.cluster.state_machine.store.queries
import quorate.cluster.state_machine.store.writes
import quorate.cluster.state_machine.submitting.submissions
import quorate.cluster.state_machine.tasks.cancel_requests
import quorate.cluster.state_machine.tasks.forgetting
import quorate.cluster.state_machine.tasks.outcomes
import quorate.cluster.state_machine.tasks.queries
import quorate.cluster.state_machine.tasks.required_encryption
import quorate.cluster.state_machine.tasks.retries
import quorate.cluster.state_machine.tasks.running_now
import quorate.cluster.state_machine.uploads.changes
import quorate.cluster.state_machine.uploads.queries
import quorate.cluster.state_machine.versions
import quorate.cluster.state_machine.workflows.adding
import quorate.cluster.state_machine.workflows.kept_children
import quorate.cluster.state_machine.workflows.orphans
import quorate.cluster.state_machine.workflows.queries
import quorate.cluster.state_machine.workflows.runs
import quorate.cluster.state_machine.workflows.signals
import quorate.cluster.state_machine.workflows.steps.waking
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.registry import REGISTRY

REGISTRY.close(Command, Query)
COMMANDS = REGISTRY.commands
QUERIES = REGISTRY.queries
