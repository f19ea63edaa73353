"""Follows a running task with long polls: the values that it emits, and its changes.

Each poll may go to another node, because cursors are valid on all of them.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import Any, NamedTuple

from quorate.client.errors import NO_RESULTS, OutputGone, Restarted
from quorate.client.failover import Object
from quorate.protocol import types

FINAL = frozenset({"completed", *NO_RESULTS})
# How long one poll waits. A node that has lost the leader is noticed only by the next poll.
WAIT_SECONDS = 5.0

# Makes a long poll for one task. Its arguments: the call's name, parameters, and seconds to wait.
Poll = Callable[[str, Object, float], Awaitable[Any]]
OnRestart = Callable[[], object]
OnGap = Callable[[int], object]
OnRewind = Callable[[int], object]


class Page(NamedTuple):
    """The next values of a task's output, and any restart, gap or rewind that precedes them."""

    values: list[Any]
    restarted: Restarted | None = None
    gone: OutputGone | None = None
    replaced: int = 0  # How many of the reader's newest values are no longer valid.

    def notices(
        self, on_restart: OnRestart | None, on_gap: OnGap | None, on_rewind: OnRewind | None
    ) -> list[OnRestart]:
        """Return the reader's callbacks that must be called before it gets the values.

        Raises:
            Restarted, OutputGone: the reader has no callback for the restart or the gap.
        """
        notices: list[OnRestart] = []
        if self.restarted is not None and on_restart is not None:
            notices.append(on_restart)
        elif self.replaced and on_rewind is not None:
            notices.append(lambda: on_rewind(self.replaced))
        elif self.restarted is not None:
            raise self.restarted
        if (gone := self.gone) is not None:
            if on_gap is None:
                gone.add_note("Pass `on_gap` to `output()` to read the values that are still kept.")
                raise gone
            notices.append(lambda: on_gap(gone.missed))
        return notices


async def output_pages(poll: Poll, task_id: str, *, rewinds: bool) -> AsyncGenerator[Page, None]:
    """Yield the task's output until the task has ended.

    When a step runs again, *rewinds* replaces only the newest values. Otherwise all are replaced.

    Raises:
        NoResult: the task has ended without a result.
    """
    cursor = None
    received = _Received()
    replace = "newest" if rewinds else "all"
    while True:
        gone = None
        try:
            page = await poll("task_output", {"cursor": cursor, "replace": replace}, WAIT_SECONDS)
        except OutputGone as error:
            gone = error  # Treat the gap as an empty page that leads to the oldest kept value.
            page = {"items": [], "next": error.oldest, "restarted": error.is_restarted}
            page["rewound"] = error.rewound
        cursor, values = page["next"], [item["value"] for item in page["items"]]
        # A restart discards all earlier values, and a step that runs again only the newest.
        replaced = received.rewind(received.end if page["restarted"] else page["rewound"])
        restarted = _restarted(task_id) if page["restarted"] and replaced else None
        received.advance(len(values), missed=gone.missed if gone else 0)
        if values or replaced or gone:
            yield Page(values, restarted, gone, replaced)
        if page.get("status") == "completed":
            return
        if page.get("status") in FINAL:
            task = await poll("task", {}, 0)
            if no_result := NO_RESULTS.get(task["status"]):  # Otherwise somebody has retried it.
                raise no_result(task)


class _Received:
    """The reader's position in the output, `end`, and the gaps of values that it has missed."""

    def __init__(self) -> None:
        self.end = 0
        self._gaps: list[range] = []

    def advance(self, count: int, *, missed: int) -> None:
        if missed:
            self._gaps.append(range(self.end, self.end + missed))
        self.end += missed + count

    def rewind(self, count: int) -> int:
        """Move back by *count* values. Returns how many of them the reader had received."""
        self.end -= count
        while self._gaps and self._gaps[-1].stop > self.end:
            gap = self._gaps.pop()
            count -= gap.stop - max(gap.start, self.end)
            if gap.start < self.end:
                self._gaps.append(range(gap.start, self.end))
        return count


def _restarted(task_id: str) -> Restarted:
    return Restarted(
        f"task {task_id} runs again, which replaces its output so far:"
        " pass `on_restart` or `on_rewind` to `output()` to discard the old values and go on"
    )


async def changes(poll: Poll) -> AsyncGenerator[types.Task, None]:
    """Yield the task now and after each change of its status or progress, until it has ended."""
    cursor = None
    while True:
        reply = await poll("watch_task", {"cursor": cursor}, WAIT_SECONDS)
        task = reply["task"]
        if reply["next"] != cursor:
            yield task
        if task["status"] in FINAL:
            return
        cursor = reply["next"]
