"""Keeps a change of `TIME_ZONE` from moving the project's schedules unnoticed."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any

from django.conf import settings

from quorate.base.errors import ConfigurationError
from quorate.cli.applying import StoredCheck
from quorate.django.handlers import project_tasks


def zone_check() -> StoredCheck:
    """The check for the project's schedules that name no time zone."""
    return partial(_check_zone, unzoned=[t for t in project_tasks() if getattr(t, "_unzoned", ())])


def _check_zone(stored: Mapping[str, Any], unzoned: list[Any]) -> None:
    """Refuse to move a stored schedule to `TIME_ZONE`, which would skip or repeat a run."""
    old, new = stored.get("timezone") or "UTC", settings.TIME_ZONE or "UTC"
    if old == new or not stored.get("cron"):
        return
    for task in unzoned:
        is_of_task = stored["task"]["type"] in (task.module_path, *task.former_names)
        is_renamed = stored.get("owners") and all(e.name != stored["name"] for e in task.schedules)
        if stored["name"] in task._unzoned or (is_of_task and is_renamed):
            raise ConfigurationError(
                f"the schedule {stored['name']} runs in the time zone {old}, but TIME_ZONE is"
                f' {new}. In the @schedule of {task.module_path}, write timezone="{old}" to keep'
                f' its times, or timezone="{new}" to move it'
            )
