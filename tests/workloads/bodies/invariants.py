"""Checks where the contents of large bodies are: on the disks, in backups, and in memory.

The checker searches the files for the bytes of each body, so it relies neither on the format of
packs nor on a node's own bookkeeping. A body is *unwritten* while it is in memory but in no pack,
and *dead* once the state no longer refers to it.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import chain
from typing import TYPE_CHECKING, NamedTuple

import msgpack

from quorate.base.backups import body_frames
from quorate.base.backups.snapshot_frames import FrameDamaged, FrameReader
from quorate.base.errors import StorageDamaged, StorageError
from quorate.base.values import payloads
from quorate.base.values.payloads import Stored
from quorate.chaos.simulation.history import Attempt
from quorate.chaos.simulation.hosts.disk import PACK, Disk, File
from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.chaos.simulation.invariants.entries import Finding, apply_entry
from quorate.chaos.simulation.workload import Watcher
from quorate.cluster import codec
from quorate.cluster.bodies import store
from quorate.cluster.state_machine import packing
from quorate.cluster.state_machine.archive import rows
from quorate.cluster.state_machine.archive.index import POSTING_BYTES
from quorate.cluster.state_machine.archive.records import KEYS, Archive
from quorate.cluster.state_machine.bodies import Bodies
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import Lease
from quorate.cluster.state_machine.read_only.searches.queries import TaskView
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.tasks.commands import Complete, Report, Submit
from quorate.cluster.state_machine.workflows.commands import Restart

if TYPE_CHECKING:
    from quorate.chaos.simulation.hosts.cluster import Cluster

READ = "a client reads the bodies that were written"
DURABLE = "a disk holds the bodies of its snapshot"
REPAIRED = "damaged bodies are repaired"
BACKED_UP = "a backup holds all bodies"
ERASED = "dead bodies leave the disks"
REWRITTEN = "expired and deleted tasks leave the archive"
NOT_READ = "applying an entry reads no body"
BOUNDED = "the bodies in memory are limited"

OVERFULL_SECONDS = 3.0  # By then, a node that cannot write its bodies must have stopped.


class _AllBodies(Bodies):
    """Every body that the log has created."""

    def __init__(self) -> None:
        super().__init__()
        self.contents = self._contents
        self.was_read = False

    def get(self, stored: Stored) -> bytes | None:
        self.was_read = True
        return super().get(stored)


class _Holdings(NamedTuple):
    """A disk's newest snapshot, and the file in which each of its bodies was last seen."""

    snapshot: File | None
    files: dict[Stored, File | None]


class BodyPromises(Watcher):
    """Follows the applied log, and compares the bodies that it creates with those of the nodes."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._judge = cluster.judge
        self._plan = cluster.plan
        self._bodies = _AllBodies()
        self._machine = StateMachine(bodies=self._bodies)
        self._entries = 0  # How many of the judge's entries it has applied.
        self._holdings: dict[str, _Holdings] = {}
        self._disks: dict[str, Disk] = {}
        self.deprived: set[str] = set()  # The nodes that have lacked a body because of a fault.
        self._given_up: set[tuple[str, Stored]] = set()  # What nodes have deleted to free space.
        self._blocks: dict[Stored, list[Stored]] = {}  # The rows' bodies, for every block so far.
        self._manifests: dict[Stored, list[Stored]] = {}  # The same, by the block's manifest.
        # Since when each process has had too many unwritten bodies, while its disk refuses packs.
        self._overfull_since: dict[tuple[str, int], float] = {}

    def check(self) -> None:
        """Check the memory of all nodes."""
        if self._plan.body_bytes:
            for node in self._cluster.nodes:
                self._check_memory(node, self._cluster.world.now)

    def _check_memory(self, node: SimulatedNode, now: float) -> None:
        self._catch_up()
        unwritten, cached = self._in_memory(node)
        if cached > self._plan.body_cache_bytes:
            self._judge.broken(BOUNDED, f"{node.name} caches {cached} bytes")
        disk, process = node.host.disk, (node.name, node.starts)
        is_refused = disk.refuses_packs and disk.sync_seconds == self._plan.sync_seconds
        if not (is_refused and node.is_serving and unwritten > store.UNWRITTEN_BYTES_MAX):
            self._overfull_since.pop(process, None)
        elif now - self._overfull_since.setdefault(process, now) > OVERFULL_SECONDS:
            self._judge.broken(BOUNDED, f"{node.name} goes on with {unwritten} unwritten bytes")

    def disk_changed(self, node: SimulatedNode) -> None:
        """Check that the node would lose no body if it lost its power now.

        The node may lack a body that a fault has damaged, here or on the sender of its snapshot. A
        node with a full disk may also delete dead bodies, to free space for a newer snapshot.
        """
        if not self._plan.body_bytes:
            return
        self._disks[node.name] = node.host.disk
        for stored in self._lacking(node.name, node.host.disk):
            self.deprived.add(node.name)
            has_no_room = node.host.disk.is_full or node.host.disk.refuses_packs
            if has_no_room and self._is_dead_elsewhere(stored, node.host.disk):
                self._given_up.add((node.name, stored))
            if (node.name, stored) not in self._given_up and not self._was_damaged(stored):
                self._judge.broken(DURABLE, f"{node.name} lacks {stored}")
                return

    def backed_up(self, node: SimulatedNode, backup: bytes | StorageError) -> None:
        """Check a backup that *node* has sent, or the error with which it has broken off."""
        if isinstance(backup, StorageError):
            if not any(disk.originals for disk in self._disks.values()):
                self._judge.broken(BACKED_UP, f"{node.name} has an intact disk, but: {backup}")
            return
        self._catch_up()
        self._judge.counters["backups"] += 1
        reader, bodies = FrameReader(), Bodies()
        frames = list(reader.feed(backup))[1:]  # The first frame is the header.
        for frame in filter(body_frames.is_bodies, frames):
            with suppress(StorageDamaged):
                for stored, content in body_frames.unpack_bodies(frame):
                    bodies.add(stored, content)
        needed = self._with_archived(_references(frames))
        lacking = [body for body in needed if bodies.get(body) != self._bodies.contents[body]]
        owed = sum(map(body_frames.owed_bodies, frames))
        if owed and lacking and all(map(self._was_damaged, lacking)):
            return  # The peers may have deleted these since, and the backup says so.
        if lacking or not reader.is_whole:
            self._judge.broken(BACKED_UP, f"that of {node.name} lacks {lacking[:1] or 'its end'}")
        elif owed:
            self._judge.broken(BACKED_UP, f"that of {node.name} claims to lack {owed} bodies")

    def contents(self) -> Mapping[Stored, bytes]:
        """All bodies so far, dead or live."""
        self._catch_up()
        return self._bodies.contents

    def dead(self) -> list[Stored]:
        """The bodies to which the newest state does not refer, unless a live one contains them."""
        contents = self.contents()
        sections = list(filter(body_frames.is_section, codec.dump_state_machine(self._machine)))
        live = set(self._with_archived(_references(sections)))
        kept = b"".join([*sections, *(contents[stored] for stored in live)])
        # Manifests and pages of the index have no data of tasks, and their bytes occur elsewhere.
        page_bytes = self._plan.page_postings * POSTING_BYTES
        dead = (body for body in contents if body not in live and not self._is_manifest(body))
        return [body for body in dead if body.size > page_bytes and contents[body] not in kept]

    def outdated_blocks(self) -> set[Stored]:
        """The blocks of the newest state that still have the row of a removed or expired task."""
        self._catch_up()
        state = self._machine.state
        return {
            block.body
            for block in state.of(Archive).blocks.values()
            if block.section != KEYS
            for at, row in enumerate(self._rows(block.body))
            if row and (not block.has(at) or _has_expired(rows.unpack(row), state.now.wall_ms))
        }

    def unsettled(self, node: SimulatedNode, dead: Sequence[Stored]) -> Iterator[Finding]:
        """Report the bodies that *node* has yet to write or repair, or of *dead*, to erase."""
        unwritten, _ = self._in_memory(node)
        if unwritten >= self._plan.pack_bytes:
            yield BOUNDED, f"{node.name} has not written {unwritten} bytes"
        self._holdings.pop(node.name, None)  # Search anew: a fault may have changed a file.
        for stored in self._lacking(node.name, node.host.disk):
            yield REPAIRED, f"{node.name} still lacks {stored}"
        for stored in reversed(dead):
            for name, file in node.host.disk.files.items():
                if self._bodies.contents[stored] in file.content:
                    yield ERASED, f"{name} of {node.name} still has {stored}"

    def _is_dead_elsewhere(self, stored: Stored, disk: Disk) -> bool:
        """Whether another node has a newer snapshot than *disk*, which does not list the body."""
        newest = _newest_snapshot(disk) or ""
        return any(
            (_newest_snapshot(other) or "") > newest and stored not in self._holdings[host].files
            for host, other in self._disks.items()
            if host in self._holdings
        )

    def _was_damaged(self, stored: Stored) -> bool:
        """Whether a fault has damaged a file with this body, or with a manifest that lists it."""
        manifests = (manifest for manifest, listed in self._manifests.items() if stored in listed)
        damaged = [file for disk in self._disks.values() for file in disk.originals]
        contents = (self._bodies.contents[body] for body in chain([stored], manifests))
        return any(content in file for content in contents for file in damaged)

    def _is_manifest(self, stored: Stored) -> bool:
        """Whether the body looks like a list of references whose first is to a known body."""
        contents = self._bodies.contents
        is_list = not stored.size % payloads.REFERENCE.size
        return is_list and packing.references_in(contents[stored])[0] in contents

    def _rows(self, block: Stored) -> list[bytes]:
        return list(msgpack.unpackb(self._bodies.contents[block])[0])

    def _with_archived(self, bodies: list[Stored]) -> list[Stored]:
        """Add the bodies to which the blocks among *bodies* refer, whatever their manifests say."""
        return bodies + [body for stored in bodies for body in self._blocks.get(stored, ())]

    def _note_blocks(self) -> None:
        for block in self._machine.state.of(Archive).blocks.values():
            if block.body not in self._blocks:
                self._judge.counters["blocks written"] += 1
                self._blocks[block.body] = _references(filter(None, self._rows(block.body)))
                if block.manifest is not None:
                    self._manifests[block.manifest.body] = self._blocks[block.body]

    def _in_memory(self, node: SimulatedNode) -> tuple[int, int]:
        """The bytes of the node's unwritten bodies, and of the others that it has in memory."""
        bodies = Bodies() if node.replica is None else node.replica.machine.state.bodies
        held = [stored for stored in self._bodies.contents if bodies.get(stored)]
        unwritten = sum(stored.size for stored in held if bodies.unwritten(stored))
        return unwritten, sum(stored.size for stored in held) - unwritten

    def _lacking(self, host: str, disk: Disk) -> Iterator[Stored]:
        """Yield the bodies of the newest snapshot that are neither in it nor in a pack.

        Searching is slow, so `_holdings` remembers each body's file for as long as that exists.
        """
        newest = _newest_snapshot(disk)
        if newest is None:
            return
        self._catch_up()
        snapshot, held = disk.files[newest], self._holdings.get(host, _Holdings(None, {}))
        if held.snapshot is not snapshot:
            listed = self._with_archived(_listed(snapshot))
            held = _Holdings(snapshot, {body: held.files.get(body) for body in listed})
            self._holdings[host] = held
        packs = [file for name, file in reversed(disk.files.items()) if name.endswith(PACK)]
        files = dict.fromkeys([snapshot, *packs])
        for stored, file in held.files.items():
            if file not in files:
                content = self._bodies.contents[stored]
                holders = (f for f in files if f.content.find(content, 0, f.durable_bytes) >= 0)
                held.files[stored] = next(holders, None)
            if held.files[stored] is None:
                yield stored

    def _catch_up(self) -> None:
        """Apply the entries that are new in the merged log, and check that none reads a body."""
        for index, applied in list(self._judge.ledger.items())[self._entries :]:
            self._entries += 1
            if applied.command is not None:
                self._bodies.was_read = False
                apply_entry(self._machine, index, applied)
                self._note_blocks()
                if self._bodies.was_read:
                    self._judge.broken(NOT_READ, f"entry {index} has read one")


def _newest_snapshot(disk: Disk) -> str | None:
    return max((name for name in disk.files if name.endswith(".snapshot")), default=None)


def judge_reads(attempts: Sequence[Attempt], *, intact: Container[str]) -> Iterator[Finding]:
    """Compare the tasks and leases that clients got with what clients sent, and not with a state.

    `output/`, `workflows/`, `debounce/` and `uploads/` do the same for their bodies. *intact* names
    the nodes whose disks no fault has damaged.
    """
    requests = [attempt.request for attempt in attempts]
    new_tasks = [new for sent in requests if isinstance(sent, Submit) for new in sent.tasks]
    undebounced = (new for new in new_tasks if not (new.extras and new.extras.debounce))
    payloads = {new.id: new.payload for new in undebounced}
    results = {(sent.task_id, sent.result) for sent in requests if isinstance(sent, Complete)}
    reports = {
        (sent.task_id, sent.progress if isinstance(sent, Report) else sent.checkpoint)
        for sent in requests
        if isinstance(sent, Report | Restart)
    }
    for attempt in attempts:
        if attempt.lacks_bodies and attempt.node in intact:
            yield READ, f"{attempt.node} lacked a body for {attempt.request}"
            return
        # Only a plain tuple is a list of views. A named tuple is a single view.
        views = attempt.value if type(attempt.value) is tuple else (attempt.value,)
        for view in views:
            if isinstance(view, Lease):
                task_id, result = view.task_id, None
            elif isinstance(view, TaskView):
                task_id, result = view.id, None if view.result_bytes else view.result
            else:
                continue
            if (
                (not view.payload_bytes and view.payload != payloads.get(task_id, view.payload))
                or (result is not None and (task_id, result) not in results)
                or (view.progress is not None and (task_id, view.progress) not in reports)
            ):
                yield READ, f"{attempt.process} read {task_id} on {attempt.node}"
                return


def _has_expired(task: Task, now_ms: int) -> bool:
    is_dead_letter = task.status == "failed" and not task.spec.is_child
    if task.run is None or task.run.is_kept or is_dead_letter:
        return False
    expiry_ms = (task.run.finished_at_ms or 0) + task.spec.policy.retention_ms
    return max(expiry_ms, task.run.kept_until_ms) <= now_ms


def _listed(snapshot: File) -> list[Stored]:
    try:
        return _references(list(FrameReader().feed(bytes(snapshot.content)))[1:])
    except FrameDamaged:
        return []  # A fault has damaged it, so the node will not start from it.


def _references(frames: Iterable[bytes]) -> list[Stored]:
    """The references in the state's sections, whatever the live list after them says."""
    references = []

    def note(code: int, raw: bytes) -> None:
        if code == packing.STORED_TYPE:
            references.append(body_frames.unpack_reference(raw))
        else:
            msgpack.unpackb(raw, ext_hook=note)

    for frame in frames:
        if body_frames.is_section(frame):
            msgpack.unpackb(frame, ext_hook=note)
    return references
