"""The client's methods for schedules."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Literal, TypedDict, Unpack, overload

from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.client.blocking_methods import blocking
from quorate.client.calls import Calls
from quorate.client.failover import Object
from quorate.client.long_fields import check_call_fields
from quorate.client.portal import Portal
from quorate.client.submissions import Submission, requested
from quorate.conversion.encryption.envelopes import deterministic
from quorate.conversion.sizes import check_size
from quorate.protocol import types
from quorate.protocol.wire.ids import new_id
from quorate.protocol.wire.timestamps import Duration, PointInTime, of_caller


class ScheduleOptions(TypedDict, total=False):
    """When and how a schedule submits its task. Either `cron` or `every` is required."""

    cron: str | Sequence[str] | None
    every: Duration | None  # The time from one task to the next.
    timezone: str | None  # The time zone of `cron`, or of whole days in `every`; UTC if omitted.
    overlap: types.Overlap | None
    catch_up: types.CatchUp | None
    jitter: Duration | None
    starts_at: PointInTime | None
    ends_at: PointInTime | None


_DATES = ("starts_at", "ends_at")


class Schedules(Calls):
    """Operations on schedules."""

    @overload
    async def put_schedule(
        self,
        name: str,
        task: Submission[Any],
        *,
        dry_run: Literal[False] = False,
        **options: Unpack[ScheduleOptions],
    ) -> types.ScheduleWithChange: ...

    @overload
    async def put_schedule(
        self, name: str, task: Submission[Any], *, dry_run: bool, **options: Unpack[ScheduleOptions]
    ) -> types.ScheduleChange: ...

    async def put_schedule(
        self,
        name: str,
        task: Submission[Any],
        *,
        dry_run: bool = False,
        **options: Unpack[ScheduleOptions],
    ) -> types.ScheduleChange:
        """Create or replace a schedule. `set_schedule` and `put_schedule` are the same method.

        Returns the schedule. Its `change` is "created", "updated" or "none".

        Args:
            name: the schedule's name.
            task: the task to submit each time.
            dry_run: change nothing, and return only `change`.
            **options: the `ScheduleOptions`. Either `cron` or `every` is required.

        Raises:
            InvalidRequest: an option of the schedule or of its task is invalid.

        Examples:
            ```python
            await client.set_schedule("morning", greet.submission("World"), cron="0 7 * * *")
            ```
        """
        body = schedule_body(name, task, options)
        check_call_fields("put_schedule", body)
        check_size(body, PAYLOAD_BYTES_MAX, "the schedule")
        return await self.call("put_schedule", body | {"dry_run": True} if dry_run else body)

    set_schedule = put_schedule  # The name that matches `set_queue` and `set_limit`.

    async def schedules(self) -> list[types.Schedule]:
        """Return every schedule, sorted by name."""
        return [schedule async for schedule in self._all("schedules", "schedules", {})]

    async def schedule(self, name: str) -> types.Schedule:
        """Return one schedule, with the next five times at which its task is due.

        Args:
            name: the schedule's name.

        Raises:
            RequestRefused: there is no schedule with this name (`schedule_unknown`).
        """
        return await self.call("schedule", {"name": name})

    async def pause_schedule(self, name: str, *, note: str | None = None) -> types.Schedule:
        """Pause the schedule. It submits no tasks until it is resumed. Returns the schedule.

        Args:
            name: the schedule's name.
            note: a text that is shown with the schedule, such as the reason.

        Raises:
            RequestRefused: there is no schedule with this name (`schedule_unknown`).
        """
        return await self.call("pause_schedule", {"name": name, "note": note})

    async def resume_schedule(self, name: str) -> types.Schedule:
        """Continue a paused schedule. Returns the schedule.

        Args:
            name: the schedule's name.

        Raises:
            RequestRefused: there is no schedule with this name (`schedule_unknown`).
        """
        return await self.call("resume_schedule", {"name": name})

    async def run_schedule(self, name: str) -> types.SubmittedTask:
        """Submit a task of the schedule now. Returns the task.

        If its last run is a dead letter, that run is resumed instead, and has the field `resumed`.

        Args:
            name: the schedule's name.

        Raises:
            RequestRefused: there is no schedule with this name (`schedule_unknown`).
        """
        return await self.call("run_schedule", {"name": name, "id": new_id()})

    async def delete_schedule(self, name: str) -> None:
        """Delete a schedule. Tasks that the schedule has already submitted are kept.

        Args:
            name: the schedule's name.

        Raises:
            RequestRefused: there is no schedule with this name (`schedule_unknown`).
        """
        await self.call("delete_schedule", {"name": name})


class BlockingSchedules:
    """The same operations, for `BlockingClient`."""

    _original: Schedules
    _portal: Portal

    @overload
    def put_schedule(
        self,
        name: str,
        task: Submission[Any],
        *,
        dry_run: Literal[False] = False,
        **options: Unpack[ScheduleOptions],
    ) -> types.ScheduleWithChange: ...

    @overload
    def put_schedule(
        self, name: str, task: Submission[Any], *, dry_run: bool, **options: Unpack[ScheduleOptions]
    ) -> types.ScheduleChange: ...

    def put_schedule(
        self,
        name: str,
        task: Submission[Any],
        *,
        dry_run: bool = False,
        **options: Unpack[ScheduleOptions],
    ) -> types.ScheduleChange:
        """Create or replace a schedule, as `Client.put_schedule` does."""
        return self._portal.run(self._original.put_schedule(name, task, dry_run=dry_run, **options))

    set_schedule = put_schedule
    schedules = blocking(Schedules.schedules)
    schedule = blocking(Schedules.schedule)
    pause_schedule = blocking(Schedules.pause_schedule)
    resume_schedule = blocking(Schedules.resume_schedule)
    run_schedule = blocking(Schedules.run_schedule)
    delete_schedule = blocking(Schedules.delete_schedule)


def schedule_body(name: str, task: Submission[Any], options: ScheduleOptions) -> Object:
    """Return the request of `put_schedule`."""
    return {"name": name, "task": _task(task), **requested_options(options)}


def _task(submission: Submission[Any]) -> dict[str, Any]:
    """Return the task's request body without an id. Each run of a schedule gets its own id.

    An id that the caller set explicitly stays in the body, so that the node reports it as an error.
    """
    body = submission.body()
    body["data"] = deterministic(body["data"])  # Otherwise each `quorate apply` would change it.
    body.pop("implicit", None)
    if "id" not in submission.options:
        del body["id"]
    return body


def requested_options(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options of a schedule as the fields of a request."""
    plain = requested(options)
    dates = {name: of_caller(plain[name]) for name in _DATES if name in plain}
    return plain | dates


def times_of(schedule: Object) -> tuple[object, ...]:
    """When a schedule runs, in the same form for a request and for a stored schedule."""
    cron = schedule.get("cron") or ()
    expressions = [cron] if isinstance(cron, str) else list(cron)
    return expressions, schedule.get("every"), schedule.get("timezone", "UTC")
