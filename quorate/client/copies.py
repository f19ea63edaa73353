"""Submits ended tasks once more, as new tasks.

The id of a copy is derived from the id of its original and from the *round*, a number that the
caller raises to copy a task again. A copy of a copy counts as a copy of the original. So an
interrupted call can be repeated, even if its first copies have ended and match its filters.
`gateway/dashboard/copies.js` makes the same ids.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from typing import Any, NamedTuple, Unpack

from quorate.client.errors import QueueFull, RequestRefused, TaskUnknown
from quorate.client.filters import TaskFilters
from quorate.client.tasks import Tasks
from quorate.protocol import types

ROUND_MAX = 9_999
# The entry of `meta` in which a copy has the time at which a schedule submitted its original.
SCHEDULED_FOR_META = "quorate_scheduled_for"
_PRIME = (1 << 80) - 65  # Reduces an original's id to 80 bits, which are 20 hex digits.
_MARK = "-8c0b-a7e5-"  # The version and the variant of a UUIDv8, and 26 bits of our own.
_PAGE_TASKS = 500
_FULL = 429
_ENDED = ("completed", "failed", "cancelled", "expired")


class Copied(NamedTuple):
    """What `Client.copy_tasks` has done.

    Attributes:
        copied: how many new tasks were submitted.
        existing: how many tasks already had a copy of this round.
        skipped: how many are unfinished, are failed workflows, children of workflows or tasks of
            Celery, or have lost their data.
    """

    copied: int = 0
    existing: int = 0
    skipped: int = 0


class Copies(Tasks):
    """Copies of tasks."""

    async def copy_tasks(
        self,
        *task_ids: str,
        round: int = 1,  # noqa: A002 - The manual's word.
        dry_run: bool = False,
        **filters: Unpack[TaskFilters],
    ) -> Copied:
        """Submit a new task for each matching completed task, with the same data and options.

        A copy has no delay, dependencies or deduplication, and a workflow's copy runs all steps
        again. If the call is interrupted, repeat it: no task is copied twice in one round.

        Args:
            *task_ids: the ids of ended tasks.
            round: to copy tasks that were copied before, give the next number.
            dry_run: only count.
            **filters: instead of ids, the `TaskFilters` that a task must match. Set `status` to
                copy tasks that have ended in another way.

        Raises:
            ValueError: there are neither ids nor filters, or both, or *round* is out of range. Or
                an id is that of a failed workflow, which must be resumed. Nothing was copied then.
            TaskUnknown: one of the ids is unknown. Nothing was copied then.

        Examples:
            ```python
            done = await client.copy_tasks(type="shop.send_receipt", code_version="2.4.0")
            print(done.copied)
            ```
        """
        if bool(task_ids) == any(value not in (None, {}) for value in filters.values()):
            raise ValueError("give either the ids of tasks, or at least one filter")
        if not 1 <= round <= ROUND_MAX:
            raise ValueError(f"round must be from 1 to {ROUND_MAX:,}, not {round}")
        copied, able, seen = 0, 0, set[str]()
        async for tasks in self._originals(task_ids, filters):
            by_copy = {copy_id(task["id"], round): task for task in tasks}
            new = {id_: t for id_, t in by_copy.items() if id_ not in seen and _can_be_copied(t)}
            seen.update(by_copy)
            able += len(new)
            copied += await self._copy(new, dry_run=dry_run)
        return Copied(copied, existing=able - copied, skipped=len(seen) - able)

    async def _originals(
        self, task_ids: tuple[str, ...], filters: TaskFilters
    ) -> AsyncIterator[list[types.Task]]:
        if task_ids:
            tasks = [await self.task(task_id) for task_id in task_ids]
            if failed := next(filter(_is_failed_workflow, tasks), None):
                raise ValueError(
                    f"task {failed['id']} has failed with steps, which a copy would repeat with new"
                    f" keys. To continue it: quorate resume {failed['id']}"
                )
            for start in range(0, len(tasks), _PAGE_TASKS):
                yield tasks[start : start + _PAGE_TASKS]
            return
        query: Any = {**filters, "status": filters.get("status") or "completed"}
        query["sort"] = "oldest"  # Copies with one ordering key must keep their order.
        page = await self.tasks_page(limit=_PAGE_TASKS, **query)
        yield page["tasks"]
        while page["next"] is not None:
            page = await self.tasks_page(limit=_PAGE_TASKS, cursor=page["next"], **query)
            yield page["tasks"]

    async def _copy(self, originals: dict[str, types.Task], *, dry_run: bool) -> int:
        """Copy *originals*, which are by the ids of their copies. Return how many were new."""
        if dry_run:
            # A call for each copy would cost more than to submit it. Usually none exists yet.
            reply = await self.call("read_results", {"ids": list(originals)})
            unsure = originals.keys() - reply.get("unknown", ())
            existing = (await asyncio.gather(*map(self._is_unknown, unsure))).count(False)
            return len(originals) - existing
        copied, small = 0, []
        for id_, task in originals.items():
            if not task.get("data_bytes"):
                small.append(_submission(id_, task, task["data"]))
            elif await self._is_unknown(id_):
                data = await self.data(task["id"])
                copied += await self._submit_copies(small) if small else 0
                copied += await self._submit_copies([_submission(id_, task, data)])
                small = []
        return copied + await self._submit_copies(small) if small else copied

    async def _is_unknown(self, task_id: str) -> bool:
        try:
            await self.call("task", {"id": task_id})
        except TaskUnknown:
            return True
        return False

    async def _submit_copies(self, tasks: list[dict[str, Any]]) -> int:
        """Return how many of *tasks* were new. A refused batch is sent again in halves."""
        try:
            if len(tasks) == 1:
                return int(not (await self.call("submit", tasks[0])).get("duplicate"))
            reply = await self.call("submit_batch", {"tasks": tasks})
            return len(tasks) - len(reply.get("duplicates", ()))
        except RequestRefused as error:
            # The client has already waited for a cluster that is full or unavailable.
            is_of_batch = isinstance(error, QueueFull) or error.status < _FULL
            if is_of_batch and (half := len(tasks) // 2):
                return sum([await self._submit_copies(s) for s in (tasks[:half], tasks[half:])])
            if error.code == "id_conflict":  # The copy exists, but one of the two was changed.
                return 0
            raise


def _submission(id_: str, task: Mapping[str, Any], data: Any) -> dict[str, Any]:
    # This import loads a part of the state machine, which other calls do not need.
    from quorate.protocol.validation.task_options import COPIED  # noqa: PLC0415

    names = (name for name in COPIED if name not in task.get("omitted", ()))
    options = {name: task[name] for name in names if task.get(name) is not None}
    if task.get("schedule") is not None:
        options["meta"] = {**task["meta"], SCHEDULED_FOR_META: task["run_at"]}
    return {**options, "id": id_, "data": data}


def copy_id(task_id: str, round_: int) -> str:
    """Return the id of the task's copy: a UUID of 20 derived digits, `_MARK` and the round."""
    if task_id[13:24] == _MARK:  # The task is itself a copy, so only the round changes.
        return f"{task_id[:32]}{round_:04d}"
    digits = f"{int(task_id.replace('-', ''), 16) % _PRIME:020x}"
    return f"{digits[:8]}-{digits[8:12]}{_MARK}{digits[12:]}{round_:04d}"


def _can_be_copied(task: Mapping[str, Any]) -> bool:
    match task.get("data"):  # A list leaves large data out.
        case {"celery": {"envelope": _}}:  # Its message has the id under which its result is kept.
            return False
    is_whole = not (task.get("body_unavailable") or task.get("content_hidden"))
    is_own = task.get("parent") is None and not _is_failed_workflow(task)
    return is_whole and task["status"] in _ENDED and is_own


def _is_failed_workflow(task: Mapping[str, Any]) -> bool:
    # `step_counts` would also count the signals and dependencies of a plain task.
    return task["status"] == "failed" and "replay" in task
