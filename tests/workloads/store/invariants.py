"""Checks that the store is linearizable, and keeps to its quota.

The log gives the order of all writes, and each read has a place in it. `history.py` checks that
this order agrees with real time, and that clients got the replies in the log. This module checks
that a plain dict, which shares no code with the store, gives the same results in that order.

Version 0 stands for a missing key, and in a reply for a write that has changed no value.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from math import inf
from typing import Any, NamedTuple

from quorate.base.values import payloads
from quorate.base.values.events import Event
from quorate.chaos.simulation.history import Attempt, Outcome
from quorate.chaos.simulation.invariants.entries import EntryResult, Finding, apply_entry
from quorate.chaos.simulation.invariants.raft import Applied
from quorate.cluster.state_machine import new_cluster
from quorate.cluster.state_machine.commands import Refusal, Refused, Tick
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.memory import disk_quota
from quorate.cluster.state_machine.store.commands import ClearBucket, DeleteKey, PutKey, Write
from quorate.cluster.state_machine.store.queries import KeyPage, ListKeys, ReadKeys

WRITES = "the store answers writes as a single copy would"
READS = "the store answers reads as a single copy would"
ONCE = "a repeated write gets its first reply"
VERSIONS = "versions only increase"
RESTORED = "versions do not repeat after a restore"
EVENTS = "each change of a key has one event"
EXPIRY = "a key expires when its lifetime is over"
EVICTION = "the oldest evictable value goes when space is short"
HALF = "values that are not evictable get half of the quota"
DELETION = "a key can be deleted in a full cluster"

_REMEMBERED_MS = 60_000  # How long the store must recognise a repeated write.
_RECORD_BYTES_MAX = 5_000  # More than a value needs beside its content.


class _Value(NamedTuple):
    put: PutKey
    version: int
    expires_ms: float


def judge_store(ledger: Mapping[int, Applied], attempts: Sequence[Attempt]) -> Iterator[Finding]:
    """Yield the first contradiction, after which the model would differ anyway."""
    if finding := next(_findings(ledger, attempts), None):
        yield finding


def _findings(ledger: Mapping[int, Applied], attempts: Sequence[Attempt]) -> Iterator[Finding]:
    reads = defaultdict(list)
    for attempt in attempts:
        if isinstance(attempt.request, ReadKeys | ListKeys) and attempt.outcome is Outcome.OK:
            reads[attempt.index].append(attempt)
    machine, backup = StateMachine(), StateMachine()
    model = _Model(machine)
    for index, applied in sorted(ledger.items()):
        if applied.command is not None:
            if not model.newest:  # The backup stops after the entry with the first put.
                apply_entry(backup, index, applied)
            yield from model.after(apply_entry(machine, index, applied))
        for read in reads[index]:
            if not model.agrees(read.request, read.value):
                yield READS, f"{read.process} at {index} on {read.node}: {read.request}"
    if model.newest and (version := _first_version(backup, machine.wall_time_ms)) <= model.newest:
        yield RESTORED, f"{version} follows {model.newest}"


def _first_version(backup: StateMachine, wall_ms: int) -> int:
    """The version of the first put after *backup* is restored."""
    new_cluster.leap(backup, log_index=backup.applied_index, wall_ms=wall_ms)
    put, index = PutKey("restored", "first", b"", ""), backup.applied_index + 1
    applied = backup.apply_entry(
        [put], index=index, term=1, cluster_time_ms=0, wall_time_ms=wall_ms
    )
    return int(applied.replies[0].version)


class _Model:
    """The store as a dict. From the machine, it takes only the time and the use of the disk."""

    def __init__(self, machine: StateMachine) -> None:
        self.newest = 0  # The highest version so far.
        self._machine = machine
        self._buckets: dict[str, dict[str, _Value]] = defaultdict(dict)
        self._replies: dict[Write, tuple[Any, int]] = {}  # With the cluster time of each.
        self._changes: list[tuple[str, str, str]] = []  # Those of the current entry.
        self._capacity = machine.state.disk.capacity  # Before the current entry.

    def after(self, result: EntryResult) -> Iterator[Finding]:
        """Check one entry, and apply it to the model. An event has the key in `error`."""
        self._changes.clear()
        reported = []
        removals = defaultdict(list)  # By the number of changes before them.
        for event in result.events:
            if event.kind in ("key_stored", "key_deleted"):
                reported.append((event.kind, event.queue, event.key))
            elif event.kind in ("key_expired", "key_evicted"):
                removals[len(reported)].append(event)
        for command, reply in result.replies:
            if isinstance(command, Write):
                yield from self._write(command, reply)
            elif isinstance(command, Tick):  # Timers run here, and at the end of the entry.
                yield from self._remove(removals.pop(len(self._changes), []))
        if reported != self._changes:
            yield EVENTS, f"{reported}, expected {self._changes}"
        for events in removals.values():
            yield from self._remove(events)
        yield from self._check_overdue()
        self._capacity = self._machine.state.disk.capacity

    def agrees(self, query: ReadKeys | ListKeys, page: KeyPage) -> bool:
        """Whether *page* is the correct result of *query* now."""
        bucket = self._buckets[query.bucket]
        stored = {key: (value.version, value.put.payload) for key, value in bucket.items()}
        missing = (0, None)
        if isinstance(query, ReadKeys):
            keys = [key for key, known in query.known if stored.get(key, missing)[0] != known]
            listed = keys
        else:
            after = query.cursor or ""
            keys = sorted(key for key in stored if key.startswith(query.prefix) and key > after)
            listed = keys[: query.limit]
        expected = [(key, *stored.get(key, missing)) for key in listed]
        actual = [(view.key, view.version, view.payload) for view in page.views]
        has_more = keys != listed
        return actual == expected and page.keys == len(stored) and page.has_more == has_more

    def _write(self, command: Write, reply: Any) -> Iterator[Finding]:
        """Check the *reply* to a write, and apply the write to the model."""
        bucket, now_ms = self._buckets[command.bucket], self._machine.cluster_time_ms
        what = f"{command.op} {command.write_id} got {reply}"
        if command in self._replies:
            first, at_ms = self._replies[command]
            if reply == first:
                return
            if now_ms - at_ms <= _REMEMBERED_MS:
                yield ONCE, f"{what}, and at first {first}"
        if isinstance(reply, Refused):
            is_full = reply.refusal is Refusal.CLUSTER_FULL
            if is_full and isinstance(command, DeleteKey) and self._condition_holds(command):
                yield DELETION, what
            return
        self._replies[command] = reply, now_ms
        version = 0
        if isinstance(command, ClearBucket):
            for key in sorted(bucket):
                self._delete(command.bucket, key)
        elif self._condition_holds(command) != bool(reply.version):
            yield WRITES, what
        elif reply.version and isinstance(command, DeleteKey):
            version = self._delete(command.bucket, command.key)
        elif reply.version and isinstance(command, PutKey):
            version = reply.version
            yield from self._put(command, version)
        if reply != (version, len(bucket)):
            yield WRITES, f"{what}, expected {version} and {len(bucket)} keys"

    def _condition_holds(self, command: PutKey | DeleteKey) -> bool:
        old = self._buckets[command.bucket].get(command.key)
        if old is None:
            return isinstance(command, PutKey) and not command.if_version
        if command.if_version is None:
            return isinstance(command, DeleteKey) or not old.put.is_final
        return command.if_version == old.version

    def _put(self, put: PutKey, version: int) -> Iterator[Finding]:
        if version <= self.newest:
            yield VERSIONS, f"{version} follows {self.newest}"
        self.newest = version
        before = self._kept_bytes()
        expires_ms = self._machine.wall_time_ms + (put.ttl_ms or inf)
        self._buckets[put.bucket][put.key] = _Value(put, version, expires_ms)
        self._changes.append(("key_stored", put.bucket, put.key))
        capacity = max(self._capacity, self._machine.state.disk.capacity)
        if (kept := self._kept_bytes()) > max(before + _RECORD_BYTES_MAX, capacity // 2):
            yield HALF, f"they take {kept} of {capacity}"

    def _delete(self, bucket: str, key: str) -> int:
        self._changes.append(("key_deleted", bucket, key))
        return self._buckets[bucket].pop(key).version

    def _remove(self, events: Sequence[Event]) -> Iterator[Finding]:
        """Remove the keys that have expired or were evicted, and check that this was due."""
        state = self._machine.state
        for event in events:
            oldest = self._oldest_evictable()
            gone = self._buckets[event.queue or ""].pop(event.key or "")
            if event.kind == "key_expired" and gone.expires_ms > state.now.wall_ms:
                yield EXPIRY, f"{gone.put.write_id} expired early"
            if event.kind == "key_evicted" and (gone.version != oldest or not state.disk.quotas):
                yield EVICTION, f"{gone.put.write_id} was evicted"

    def _check_overdue(self) -> Iterator[Finding]:
        state = self._machine.state
        if state.of(Maintenance).mode is not None:
            return
        due_ms, due_wall_ms = self._machine.next_deadline()
        # An entry that has used up its work budget leaves the rest to the next, which is due now.
        goes_on = not state.units_left and (due_wall_ms or inf) <= state.now.wall_ms
        if not goes_on and any(value.expires_ms <= state.now.wall_ms for value in self._values()):
            yield EXPIRY, f"one is overdue at entry {state.now.index}"
        is_idle = due_ms is None or due_ms > state.now.cluster_ms
        is_idle &= disk_quota.evicted_archive(state) is None  # Else the leader frees space.
        may_evict = is_idle and self._oldest_evictable()
        # Eviction must have begun once seven eighths of the disk quota are used.
        if may_evict and disk_quota.used(state) > state.disk.capacity // 8 * 7:
            yield EVICTION, f"none was evicted at entry {state.now.index}"

    def _values(self) -> list[_Value]:
        return [value for bucket in self._buckets.values() for value in bucket.values()]

    def _oldest_evictable(self) -> int:
        """The version of the oldest evictable value; 0 if there is none."""
        return min((value.version for value in self._values() if value.put.is_evictable), default=0)

    def _kept_bytes(self) -> int:
        kept = [value.put for value in self._values() if not value.put.is_evictable]
        return sum(payloads.new_stored_size(put.payload) for put in kept)
