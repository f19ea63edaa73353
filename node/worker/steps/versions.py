"""What the third version of replays does differently. A workflow in flight keeps its version."""

from __future__ import annotations

from typing import NamedTuple

from quorate.cluster.state_machine.step_values import THIRD_REPLAY


class Rules(NamedTuple):
    """Each of these holds from the third version on."""

    protects_cleanup: bool  # Steps in `finally` and `__exit__` finish (`compensation.py`).
    closes_generators: bool  # Abandoned ones are closed before further steps (`generators.py`).
    cancels_branches: bool  # A handler that fails for good cancels them (`ordered.py`).
    awaits_children: bool  # A compensation waits for the cancelled ones to stop (`replay.py`).
    keeps_cancel: bool  # No timeout turns a cancel into `TimeoutError` (`cancels.py`).
    saves_past_timeouts: bool  # Also one that is over when its block begins (`activity.py`).
    passes_alerts: bool  # A retry discards a failure that only `compensating(False)` has followed.
    keeps_one_path: bool  # Of a patch, whichever code gets the workflow (`patches.py`).


_THIRD = Rules._make([True] * len(Rules._fields))
_EARLIER = Rules._make([False] * len(Rules._fields))


def rules_of(version: int) -> Rules:
    """The rules of this *version* of replays."""
    return _THIRD if version >= THIRD_REPLAY else _EARLIER
