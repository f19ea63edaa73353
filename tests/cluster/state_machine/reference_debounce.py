"""A simple model of one debounced key and its worker, from `docs/reference/deduplication.md`.

It shares no rule with the state machine. It is apart from `reference.py`, which has no keys.
"""

from __future__ import annotations

from dataclasses import dataclass

from quorate.base.values.new_task import Debounce, Extras, NewTask

HOUR_MS = 3_600_000
ENDED = ("completed", "failed", "cancelled")
KEY = "debounce:0123456789abcdef"


def edit(id_, payload=None, *, key=KEY, wait_ms=1_000, **fields):
    """A debounced submission as the gateway makes it. Its data is its id by default."""
    debounce = Debounce(wait_ms, *(fields.pop(name, None) for name in Debounce._fields[1:]))
    new = NewTask.of(id_, "t", payload or id_.encode(), "json", delay_ms=wait_ms, **fields)
    return new._replace(extras=Extras(key=key, debounce=debounce))


@dataclass
class Burst:
    id: str
    began_ms: int
    new: NewTask | None = None
    due_ms: int = 0
    status: str = "scheduled"
    has_started: bool = False


class DebouncedKey:
    def __init__(self, now_ms):
        self.now_ms = now_ms
        self.is_paused = False
        self.bursts = []
        self.newest = None  # Version, time and id.
        self.forget_ms = None
        self.times = []  # Of all submissions with the newest version.

    def submit(self, news):
        """The id of each submission's task, or None if all are refused."""
        options = [new.extras.debounce for new in news]
        if any((o.made_us or 0) > (self.now_ms + 10_000) * 1_000 for o in options):
            return None
        return [self.take(new) for new in news]

    def take(self, new):
        if any(burst.id == new.id for burst in self.bursts):
            return new.id
        wait_ms, max_ms, version, made_us = new.extras.debounce
        if self.newest is not None:
            has_versions = None not in (version, self.newest[0])
            if not has_versions:
                is_taken = (made_us, new.id) > self.newest[1:]
            elif version == self.newest[0]:
                is_taken = self.bursts[-1].status == "cancelled" and made_us > max(self.times)
                self.times.append(made_us)
            else:
                is_taken = version > self.newest[0]
            if not is_taken:
                return self.bursts[-1].id
        self.times = [made_us]
        self.newest, self.forget_ms = (version, made_us, new.id), None
        if not self.bursts or self.bursts[-1].has_started or self.bursts[-1].status in ENDED:
            self.bursts.append(Burst(new.id, self.now_ms))
        burst = self.bursts[-1]
        burst.new = new
        burst.due_ms = min(self.now_ms + wait_ms, burst.began_ms + (max_ms or 1 << 60))
        if burst.due_ms > self.now_ms:
            burst.status = "scheduled"
        return burst.id

    def end(self, burst, status):
        burst.status = status
        if burst is self.bursts[-1]:
            self.forget_ms = self.now_ms + (14 * 24 if status == "failed" else 1) * HOUR_MS

    def retry(self, burst):
        if burst is self.bursts[-1] and self.newest and burst.status in ("failed", "cancelled"):
            burst.status, self.forget_ms = "pending", None

    def back_off(self, burst, ms):
        burst.status, burst.due_ms = "retrying", self.now_ms + ms

    def do_what_is_due(self):
        if self.forget_ms is not None and self.forget_ms <= self.now_ms:
            self.newest = self.forget_ms = None
        unfinished = [burst for burst in self.bursts if burst.status not in ENDED]
        for burst in unfinished:
            if burst.status in ("scheduled", "retrying") and burst.due_ms <= self.now_ms:
                burst.status = "pending"
        if unfinished and unfinished[0].status == "pending" and not self.is_paused:
            unfinished[0].status, unfinished[0].has_started = "processing", True
