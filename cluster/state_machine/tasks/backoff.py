"""The delay before a failed task is tried again."""

from __future__ import annotations

from hashlib import blake2b

from quorate.base.values.new_task import Backoff


def backoff_ms(backoff: Backoff, *, task_id: str, attempt: int) -> int:
    """The delay after failed attempt number *attempt*, counted from 1.

    The result is the same on every node, because the calculation uses only integers and derives the
    jitter from a hash of the task id and the attempt number.
    """
    ceiling = backoff.max_ms * 1_000
    # In microseconds, so that small increases are not lost to rounding.
    delay = backoff.initial_ms * 1_000
    for _ in range(attempt - 1):
        grown = delay * backoff.multiplier_thousandths // 1_000
        if grown == delay or delay >= ceiling:
            break
        delay = grown
    delay_ms = min(delay, ceiling) // 1_000

    spread_ms = delay_ms * backoff.jitter_thousandths // 1_000
    digest = blake2b(f"{task_id}:{attempt}".encode(), digest_size=8).digest()
    return delay_ms - spread_ms + int.from_bytes(digest) % (2 * spread_ms + 1)
