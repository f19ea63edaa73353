"""The constants of the state machine's rules that clients need too.

It imports nothing, so that a client need not load the state machine. Released rules depend on these
values.
"""

from typing import Final

DEFAULT_QUEUE: Final = "default"
PRIORITY_MAX: Final = 9

PAYLOAD_BYTES_MAX: Final = 1 << 20  # Limit for a payload, a result, an error or a progress report.
CHUNK_BYTES: Final = 256 << 10  # The most that one command adds to an upload.
CHUNKS_MAX: Final = 256
LARGE_BYTES_MAX: Final = CHUNKS_MAX * CHUNK_BYTES

# The settings of queues and limits.
COUNT_MAX: Final = 1_000_000  # The largest concurrency, and the largest count and burst of a rate.
LENGTH_MAX: Final = 1_000_000_000
WEIGHT_MAX: Final = 1_000
TENANTS_WEIGHTED_MAX: Final = 1_000
PAUSED_TENANTS_MAX: Final = 20  # How many paused tenants the view of a limit names.
