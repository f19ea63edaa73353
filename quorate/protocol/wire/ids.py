"""Generate ids. The gateway reads the calendar clock and the random generator only here.

A UUIDv7 (RFC 9562, §5.7) begins with its creation time in Unix milliseconds, so that ids sort by
age. The ids of one process always increase: if the clock has not advanced or has stepped back, the
74 random bits of the previous id are incremented instead of being drawn again (§6.2, method 2).
"""

from __future__ import annotations

import os
import re
import secrets
import threading
import time
from array import array

from quorate.base.values.constants import DEBOUNCE_AHEAD_US, DEBOUNCE_TAIL
from quorate.runtime import forks

_RANDOM_BITS = 74  # The RFC's fields rand_a (12 bits) and rand_b (62 bits).
_TAIL_BITS = 48  # The tail is the last of a UUID's five groups of hexadecimal digits.
_TAIL_MASK = (1 << _TAIL_BITS) - 1
_STEPS_BYTES = 256  # How many random bytes are drawn at once. Each increment uses four of them.
_PATTERN = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}", re.ASCII)


def wall_ms() -> int:
    """The time of this host's clock, in Unix milliseconds. It jumps when the clock is set."""
    return time.time_ns() // 1_000_000


def wall_us() -> int:
    """Like `wall_ms`, in microseconds."""
    return time.time_ns() // 1_000


def random_bits(count: int) -> int:
    """*count* unpredictable bits."""
    return secrets.randbits(count)


def new_id() -> str:
    """A new UUIDv7, greater than all earlier ones of this process."""
    forks.notice()
    return _sequence.next(time.time_ns() // 1_000_000)


def new_alias(key: str) -> str:
    """A new UUIDv7 with microseconds (§6.2, method 3), which ends like the debounced *key*."""
    forks.notice()
    unix_ms, micros = divmod(_sequence.next_moment(wall_us()), 1_000)
    fraction = (micros << 12) // 1_000
    return uuid7(unix_ms, fraction << 62 | random_bits(62))[:-DEBOUNCE_TAIL] + key[-DEBOUNCE_TAIL:]


def uuid7(unix_ms: int, random: int) -> str:
    """The UUIDv7 of a time and 74 random bits, in its canonical lower-case form."""
    version_and_a = 0x7000 | (random >> 62)
    variant_and_b = (1 << 63) | (random & ((1 << 62) - 1))
    digits = f"{unix_ms & ((1 << 48) - 1):012x}{version_and_a:04x}{variant_and_b:016x}"
    return "-".join((digits[:8], digits[8:12], digits[12:16], digits[16:20], digits[20:]))


def unix_ms_of(uuid: str) -> int | None:
    """The time in a canonical UUIDv7, or None for a UUID of another version."""
    return int(uuid[:8] + uuid[9:13], 16) if uuid[14] == "7" else None


def normalized(text: str) -> str | None:
    """*text* in lower case if it is a UUID of any version in its canonical form, else None."""
    lowered = text[:37].lower()  # A huge text is not copied. A UUID has 36 characters.
    return lowered if _PATTERN.fullmatch(lowered) else None


class Sequence:
    """Generates UUIDv7s that always increase, even if the clock steps back."""

    def __init__(self) -> None:
        self._unix_ms = -1  # The time in the newest id.
        self._random = 0  # The random bits of the newest id, except those in the tail.
        self._head = ""  # The text of the newest id, without the tail.
        self._tail = 0
        self._moment_us = 0
        self._steps = array("I")  # Random increments for the next ids of this millisecond.
        self._lock = threading.Lock()  # Each blocking client creates ids on a thread of its own.

    def next(self, unix_ms: int) -> str:
        """Return a new id. If the clock has not advanced, it is the last id plus a random step."""
        with self._lock:
            if unix_ms > self._unix_ms:
                self.move_to(unix_ms, int.from_bytes(os.urandom(10)) >> (80 - _RANDOM_BITS))
            else:
                if not self._steps:
                    self._steps.frombytes(os.urandom(_STEPS_BYTES))
                self._tail += self._steps.pop() + 1
                if self._tail > _TAIL_MASK:
                    carry, random = divmod(self._random + self._tail, 1 << _RANDOM_BITS)
                    self.move_to(self._unix_ms + carry, random)
            return self._head + self._tail.to_bytes(6).hex()

    def next_moment(self, unix_us: int) -> int:
        """Return *unix_us*. If the clock is slightly behind the last result, return that plus 1."""
        with self._lock:
            # A cluster refuses times that are further ahead than this.
            is_behind = 0 <= self._moment_us - unix_us < DEBOUNCE_AHEAD_US
            self._moment_us = self._moment_us + 1 if is_behind else unix_us
            return self._moment_us

    def move_to(self, unix_ms: int, random: int) -> None:
        """Continue from the id with this time and these random bits."""
        self._unix_ms = unix_ms
        self._tail = random & _TAIL_MASK
        self._random = random - self._tail
        self._head = uuid7(unix_ms, random)[:24]
        del self._steps[:]


@forks.in_child
def _start_again() -> None:
    """Give a forked process its own sequence. Otherwise it could repeat the ids of its parent."""
    global _sequence
    _sequence = Sequence()


_sequence = Sequence()
