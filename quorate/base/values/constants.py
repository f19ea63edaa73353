"""The constants of the state machine's rules that clients need too.

Released rules depend on these values.
"""

from typing import Final

DEFAULT_QUEUE: Final = "default"
UNDECLARED = "-"  # The digest of an item about which a module declares nothing.
CELERY_CANCELLED: Final = "celery.cancelled"  # The notification about a cancelled task of Celery.
CELERY_MESSAGE: Final = "celery.message"  # The type of Celery's messages that name no task.
# The entry of a task's `meta` that names its positional `args`, separated by commas.
PARAMETERS_ENTRY: Final = "django_parameters"
PRIORITY_MAX: Final = 9
WORKER_QUEUES_MAX: Final = 1_000
WORKER_TYPES_MAX: Final = 1_000
# The maximum number of slots per worker. It is low enough that a single log entry can process all
# of a worker's tasks.
SLOTS_MAX: Final = 1_000
# All items of a batch but one are *riders*: they need no slot of their own. A worker with this many
# riders gets no more tasks, so that its heartbeats can list all its leases.
RIDERS_MAX: Final = 3_000
ASYNC_SLOTS = 100  # So many tasks of a worker's `async_types` need none of its slots.
BATCH_TASKS_MAX: Final = 1_000  # In one request.
BATCH_SIZE_MAX: Final = 1_000
BATCH_WAIT_SECONDS_MAX: Final = 3_600

PAYLOAD_BYTES_MAX: Final = 1 << 20  # Limit for a payload, a result, an error or a progress report.
OVER_SECONDS_MAX: Final = 7 * 86_400  # The longest time over which an operation can be spread.
CHUNK_BYTES: Final = 256 << 10  # The most that one command adds to an upload.
CHUNKS_MAX: Final = 256
LARGE_BYTES_MAX: Final = CHUNKS_MAX * CHUNK_BYTES

# The output of tasks.
OUTPUT_BYTES_MAX = 1 << 20  # For each task, as `Stream.size` counts it.
LOGS_BYTES_MAX = 64 << 10
BATCH_VALUES_MAX = 1_000
VALUE_BYTES: Final = 8  # What each value takes in addition to its own bytes.

# The settings of queues and limits.
COUNT_MAX: Final = 1_000_000  # The largest concurrency, and the largest count and burst of a rate.
LENGTH_MAX: Final = 1_000_000_000
WEIGHT_MAX: Final = 1_000
TENANTS_WEIGHTED_MAX: Final = 1_000
LIMITS_OF_TASK_MAX: Final = 8
CLEAR_PLACES_MAX: Final = 1_000  # Of a task type that requires encryption.
PAUSED_TENANTS_MAX: Final = 20  # How many paused tenants the view of a limit names.

OVERRUN_SECONDS_MAX: Final = 365 * 86_400  # How long a worker may put off a timeout.
PLACES_MAX = 5  # How many lines of code a heartbeat may name.
PLACE_CHARACTERS_MAX = 255

DEBOUNCE_AHEAD_US: Final = 10_000_000  # How far a submitter's clock may be ahead of the cluster's.
DEBOUNCE_TAIL: Final = 12  # How many digits the id from an outbox shares with its debounced key.

KEY_CHARACTERS_MAX: Final = 256  # Of the store. It must fit an event's `error`, to wake readers.
TTL_SECONDS_MAX: Final = 10 * 365 * 86_400  # Of a key in the store.
# In these events of the store, `queue` is the bucket and `error` is the key.
KEY_EVENT_KINDS: Final = ("key_stored", "key_deleted", "key_expired", "key_evicted")
EVENT_KINDS: Final = (
    "submitted", "ready", "leased", "released", "retrying", "snoozed", "progress",
    "cancel_requested", "completed", "failed", "cancelled", "expired", "removed",
    "queue_paused", "queue_resumed",
    "worker_joined", "worker_draining", "worker_left", "worker_lost", "leader_changed",
    "node_suspended", "node_resumed", "worker_held_back", "worker_readmitted",
    "schedule_changed", "schedule_deleted", "schedule_paused", "schedule_resumed",
    "schedule_missed", "schedule_skipped",
    "queue_changed", "limit_changed", "limit_deleted", "limit_paused", "limit_resumed",
    "owners_changed",
    "cluster_changed", "output",
    "blocked", "step", "restarted", "scheduled", "warning", "woken", "paused",
    "maintenance_began", "maintenance_ended", "type_refused", "type_accepted",
    "notification_refused", "operation_cancelled", "tenant_erased",
    "debounced", "submission_outdated", "overdue",
    *KEY_EVENT_KINDS,
)  # fmt: skip
# Workers whose ids end with the same so many characters count as one: see `last_attempts.py`.
WORKER_TAIL = 12
