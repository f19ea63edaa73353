"""The values of plans that the profiles of several workloads share."""

from collections.abc import Mapping
from typing import Any

# The fields of a plan in which nodes often write, read and delete packs.
LARGE_BODIES: Mapping[str, tuple[Any, ...]] = {
    "payload_bytes": (1_500, 6_000),
    "body_bytes": (1_500, 6_000),
    "pack_bytes": (2_000, 20_000, 20_000, 200_000),
    "body_cache_bytes": (0, 10_000, 50_000),
    "erase_seconds": (6.0, 12.0),
    "snapshot_bytes": (20_000, 100_000),
}
# The fields of a plan in which the archive has many blocks, pages and ranges.
SMALL_BLOCKS: Mapping[str, tuple[Any, ...]] = {
    "block_rows": (2, 4, 8),
    "page_postings": (2, 4, 8),
    "range_bits": (3, 5, 12),
    "key_seconds": (4.0, 86_400.0),
}
# The fields of a plan in which only the workload's own clients run.
NO_COMMON_CLIENTS: Mapping[str, tuple[Any, ...]] = dict.fromkeys(
    ("submitters", "workers", "readers", "stewards"), (0,)
)
