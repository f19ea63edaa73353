"""The parts of the state. `parts.py` says what each provides.

The order is that of their sections in a snapshot, and of their timers within each urgency. Released
versions depend on it, so add a new part at the end.
"""

from __future__ import annotations

from quorate.cluster.state_machine.archiving.part import ARCHIVE
from quorate.cluster.state_machine.archiving.protection import PROTECTION
from quorate.cluster.state_machine.audit.part import AUDIT
from quorate.cluster.state_machine.debounce.part import DEBOUNCE_KEYS
from quorate.cluster.state_machine.disk.part import DISK
from quorate.cluster.state_machine.events_part import EVENTS
from quorate.cluster.state_machine.flow_control.part import LIMITS, SAVINGS
from quorate.cluster.state_machine.flow_control.pauses import PAUSES
from quorate.cluster.state_machine.holding_back.part import HELD_BACK
from quorate.cluster.state_machine.idempotency.part import DELETED_TASKS, IDEMPOTENCY_KEYS
from quorate.cluster.state_machine.maintenance.part import MAINTENANCE
from quorate.cluster.state_machine.memory.notification_space import NOTIFICATION_SPACE
from quorate.cluster.state_machine.messages.hand_over import MESSAGES
from quorate.cluster.state_machine.operations.part import OPERATIONS
from quorate.cluster.state_machine.owners.declared_types import DECLARED_TYPES
from quorate.cluster.state_machine.owners.in_force import DECLARATIONS
from quorate.cluster.state_machine.owners.part import OWNERS
from quorate.cluster.state_machine.parts import Parts
from quorate.cluster.state_machine.schedules.part import SCHEDULES
from quorate.cluster.state_machine.scheduling.part import QUEUES, SCHEDULER, WORKERS
from quorate.cluster.state_machine.statistics.part import (
    KNOWN_SIGNALS,
    LAPSES,
    REFUSED_STARTS,
    STATISTICS,
)
from quorate.cluster.state_machine.store.part import STORE
from quorate.cluster.state_machine.tasks.forgetting import FORGOTTEN
from quorate.cluster.state_machine.tasks.part import EVICTION, TASKS
from quorate.cluster.state_machine.tasks.required_encryption import REQUIRED_ENCRYPTION
from quorate.cluster.state_machine.type_options.part import TYPE_OPTIONS
from quorate.cluster.state_machine.unique.part import UNIQUE_TASKS
from quorate.cluster.state_machine.uploads.part import UPLOADS
from quorate.cluster.state_machine.workflows.holds_part import HOLDS
from quorate.cluster.state_machine.workflows.kept_children import KEPT_CHILDREN
from quorate.cluster.state_machine.workflows.orphans import ORPHANS
from quorate.cluster.state_machine.workflows.part import WORKFLOWS
from quorate.cluster.state_machine.workflows.steps.headroom import DEBTS

PARTS = Parts(
    QUEUES,
    LIMITS,
    TYPE_OPTIONS,
    SCHEDULES,
    HOLDS,  # It must be loaded before the tasks that it holds back.
    TASKS,
    EVENTS,
    WORKERS,
    HELD_BACK,
    ARCHIVE,  # Its timer must come before eviction.
    STORE,  # It decides whether a value is evicted before a task.
    EVICTION,
    OPERATIONS,
    IDEMPOTENCY_KEYS,
    UNIQUE_TASKS,
    SAVINGS,
    SCHEDULER,
    OWNERS,
    PAUSES,
    UPLOADS,
    WORKFLOWS,
    DISK,
    STATISTICS,
    KEPT_CHILDREN,
    NOTIFICATION_SPACE,
    MAINTENANCE,
    REFUSED_STARTS,
    AUDIT,
    DEBOUNCE_KEYS,
    ORPHANS,
    REQUIRED_ENCRYPTION,
    MESSAGES,
    LAPSES,
    DECLARED_TYPES,
    DELETED_TASKS,
    PROTECTION,
    KNOWN_SIGNALS,
    FORGOTTEN,
    DEBTS,
    DECLARATIONS,
)
