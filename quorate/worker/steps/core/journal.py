"""A worker's copy of the saved steps of a task, and the cache that keeps it between runs.

It does no I/O: it is given the pages that the cluster has sent.
"""

from __future__ import annotations

import threading
from collections import OrderedDict
from typing import Any

import msgpack

from quorate.base.values.step_values import (
    ACCEPTED,
    BEGUN_PREFIX,
    CANCEL,
    CLEANUP,
    GIVEN,
    KEY_SEPARATOR,
    PATCH_PREFIX,
    REJECTION_PREFIX,
    SIGNAL_PREFIX,
    TIMER_PREFIX,
)
from quorate.protocol.wire.unreadable import why_unreadable
from quorate.worker.session.actions import Object
from quorate.worker.steps.errors import StepFailed

CACHE_BYTES_MAX = 64 << 20
_STEP_BYTES = 400  # A step without its outcome.
SUFFIX_SEPARATOR = " "  # Between the digest of a step's inputs and its `Single.suffix`.


def is_handler_step(name: str) -> bool:
    """Whether the step of this name is one that the handler's code makes."""
    return "#" in name and not name.startswith((SIGNAL_PREFIX, REJECTION_PREFIX, BEGUN_PREFIX))


def is_explicit_step(name: str) -> bool:
    """Like `is_handler_step`, but without the sleeps that stand for asyncio's timeouts."""
    return is_handler_step(name) and not name.startswith(TIMER_PREFIX)


def is_due(step: Object) -> bool:
    """Whether the function of this *step* waits neither for a backoff nor for a resume."""
    return step.get("until") is None and "paused" not in step


def is_resumed(page: Object | None) -> bool:
    """Whether the *page* of a lease shows that an earlier run has come to a step."""
    if page is None:
        return False
    has_steps = any(is_handler_step(step["name"]) for step in page["steps"])
    return has_steps or "seen" in page or page["after"] is not None


class Saved:
    """A saved step. `position` orders the ends of all steps, and is None while the step is open."""

    __slots__ = (
        "_is_packed", "_outcome", "added", "compensates", "failed_attempts", "inputs",
        "is_accepted", "is_backing_off", "is_given", "kind", "pauses_after", "position", "size",
        "starts_in", "status", "suffix", "unreadable", "unset", "until",
    )  # fmt: skip

    def __init__(self, step: Object) -> None:
        self.kind: str = step["kind"]
        self.status: str = step["status"]
        self.added: int = step["added"]
        self.position: int | None = step["position"]
        digest, _, suffix = (step.get("inputs") or "").partition(SUFFIX_SEPARATOR)
        self.suffix: str = suffix.removesuffix(ACCEPTED)
        self.is_accepted = self.suffix != suffix  # Whether it may get other inputs, once.
        self.is_given: bool = step.get("code_version") == GIVEN
        self.inputs: str | None = digest or None
        self.compensates: str | None = step.get("compensates")
        self.failed_attempts: int = step.get("failed_attempts", 0)
        self.until: str | None = step.get("until")
        self.is_backing_off = self.kind == "function" and not is_due(step)
        self.pauses_after: int | None = step.get("pauses_after")
        self.starts_in: float | None = step.get("starts_in")
        self.unset: str | None = step.get("result_unset")
        outcome: Any = step.get("result")
        self.unreadable = None if self.kind == "function" else why_unreadable(outcome)
        if self.status in ("failed", "cancelled"):
            outcome = [step.get("error"), step.get("exception")]
        # A handler may change a list that it gets, and the next replay must not see that.
        self._is_packed = isinstance(outcome, list | dict)
        self._outcome = outcome = msgpack.packb(outcome) if self._is_packed else outcome
        self.size = _STEP_BYTES + (len(outcome) if isinstance(outcome, str | bytes) else 0)
        self.size += len(self.unset or "")

    def result(self) -> Any:
        """A copy of the result of a completed step."""
        return msgpack.unpackb(self._outcome) if self._is_packed else self._outcome

    def failure(self, name: str) -> StepFailed:
        """The exception for a step that has failed or was cancelled."""
        error, exception = msgpack.unpackb(self._outcome)
        raised = exception or {}
        failed = StepFailed(name, self.status, error, raised.get("type"), raised.get("attributes"))
        if traceback := raised.get("traceback"):
            failed.add_note(f"\nThe step raised:\n{traceback.rstrip()}")
        return failed


class Journal:
    """The steps of one task up to `cursor`."""

    seen: int | None = None  # The last position that the handler has reacted to.
    newest: str | None = None  # The last step that the handler has added.
    has_compensations = False
    has_patches = False
    has_messages = False
    key_ids: frozenset[str] = frozenset()  # The encryption keys that the steps' digests use.
    is_by_inputs = False  # Whether steps are named after their inputs.

    def __init__(self) -> None:
        self.steps: dict[str, Saved] = {}
        self.cursor: str | None = None
        self.restarts = 0
        self.reads: dict[str, int] = {}  # How many signals of each name the last run has read.
        self.discarded: Object = {}  # How often retries have discarded each step, by its name.
        self.resumable: dict[str, str] = {}  # The inputs of children whose steps were discarded.
        self.suffixes: dict[str, str] = {}  # Of those children.
        self.size = 0  # Roughly the bytes of memory.
        self.warnings: set[str] = set()

    @property
    def is_of_workflow(self) -> bool:
        """Whether the cluster certainly knows that the handler uses steps."""
        return self.newest is not None or self.seen is not None or self.restarts > 0

    def read(self, page: Object) -> None:
        """Add a page that continues `cursor`, or that starts from the beginning."""
        if page["after"] is None:
            self.steps.clear()
            self.size, self.newest = 0, None
            self.warnings.update(page.get("warnings", ()))
            self.discarded = page.get("discarded") or {}
            self.resumable, self.suffixes = {}, {}
            for name, text in (page.get("resumable") or {}).items():
                self.resumable[name], _, self.suffixes[name] = text.partition(SUFFIX_SEPARATOR)
                self._note_inputs(name, self.resumable[name])
        for step in page["steps"]:
            before = self.steps.get(step["name"])
            saved = self.steps[step["name"]] = Saved(step)
            self.size += saved.size - (before.size if before else 0)
            if before is None:
                self._note(step["name"], saved)
                self.has_messages |= "message" in step
        self.cursor = page["next"]
        self.restarts = page["restarts"]
        self.seen = page.get("seen")
        self.reads = page.get("read") or {}

    def _note(self, name: str, saved: Saved) -> None:
        self.has_compensations |= saved.compensates not in (None, CLEANUP)
        if saved.inputs:
            self._note_inputs(name, saved.inputs)
        if is_handler_step(name):
            if self.newest is None or saved.added > self.steps[self.newest].added:
                self.newest = name
        else:
            self.has_patches |= name.startswith(PATCH_PREFIX)

    def _note_inputs(self, name: str, inputs: str) -> None:
        number = name.rpartition("#")[2]  # A plain number, or `digest-count` if named by inputs.
        for digest in (inputs, number):
            if KEY_SEPARATOR in digest:
                self.key_ids |= {digest.partition(KEY_SEPARATOR)[0]}
        self.is_by_inputs |= "-" in number and is_handler_step(name)

    def knows(self, name: str) -> bool:
        """Whether a step of this name is saved, or a retry has discarded one."""
        is_saved = name in self.steps or BEGUN_PREFIX + name in self.steps
        return is_saved or name in self.discarded or name in self.resumable

    def after(self, position: int) -> list[str]:
        """The steps that had not ended at *position*."""
        steps = self.steps.items()
        return [name for name, step in steps if not step.position or step.position > position]

    def cancelled_children(self) -> list[str]:
        """The steps of the children that the request to cancel has reached, and that still run."""
        request = self.steps[CANCEL]
        return [
            name
            for name, step in self.steps.items()
            if step.position is None and step.kind == "task" and step.added < request.added
            if not step.compensates
        ]


class JournalCache:
    """The journals of the tasks that were suspended last. Any thread may use it."""

    def __init__(self, bytes_max: int = CACHE_BYTES_MAX) -> None:
        self._free_bytes = bytes_max
        self._journals: OrderedDict[str, Journal] = OrderedDict()
        self._lock = threading.Lock()

    def keep(self, task_id: str, journal: Journal) -> bool:
        """Keep *journal*, which must not change any more. Returns False if that is not worth it."""
        # An open step is sent again when it ends, and the cluster needs memory for each reader.
        if all(step.position is None for step in journal.steps.values()):
            return False
        with self._lock:
            self._remove(task_id)
            self._journals[task_id] = journal
            self._free_bytes -= journal.size
            while self._free_bytes < 0:
                self._remove(next(iter(self._journals)))
            return task_id in self._journals

    def take(self, task_id: str, page: Object) -> tuple[Journal, bool]:
        """Return the journal with the *page* of a new lease, and whether it has all steps."""
        with self._lock:
            journal = self._remove(task_id)
        if page["after"] is None:
            journal = Journal()
        elif journal is None or journal.cursor != page["after"]:
            # 1. The worker keeps a journal, and sends its cursor with the suspension.
            # 2. The next lease has only the steps after that, but the cache has lost the journal.
            # 3. The earlier steps would look new and run again, so the run reads all of them.
            return Journal(), False
        journal.read(page)
        return journal, not page["more"]

    def _remove(self, task_id: str) -> Journal | None:
        journal = self._journals.pop(task_id, None)
        self._free_bytes += journal.size if journal else 0
        return journal
