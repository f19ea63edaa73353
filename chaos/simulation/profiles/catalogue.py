"""All profiles, by name."""

from __future__ import annotations

from quorate.chaos.simulation.profiles import core

PROFILES = dict(core.PROFILES)  # `load_workloads` adds those of features.
# Seeds below `plan.ALL_FEATURES_FROM` draw from these profiles. Adding one changes their runs.
ORIGINAL_PROFILES = (
    "alone", "begun-anew", "bit-rot", "corrected-clocks", "deadly-tasks", "distant-follower",
    "estranged", "estranged-heirs", "figure-eight", "late-damage", "late-words", "late-workers",
    "limited", "long-tails", "long-tasks", "older-copies", "outrun", "page-cache", "reborn-voters",
    "scheduled", "short-logs", "slow-leader", "steered", "usurped", "wrong-clocks",
)  # fmt: skip
