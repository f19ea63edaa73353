"""The simulation's workloads: each feature's clients, invariants, profiles and planted bugs.

`quorate chaos simulate --workloads tests.workloads` loads them. Their tests are in `tests/chaos`.
"""

# Seeds and saved plans replay only if clients start in the same order, so the order of these is
# fixed. New workloads need no entry: they start after these.
FIRST = (
    "schedules", "flow_control", "owners", "maintenance", "erasure", "debounce", "audit", "topics",
    "output", "workflows", "uploads", "store", "batches", "crowds", "archive", "bodies", "sizes",
    "descendants",
)  # fmt: skip
