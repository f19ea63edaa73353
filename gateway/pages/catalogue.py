"""The paths of the API whose handlers write their responses themselves."""

from __future__ import annotations

from quorate.gateway.pages import backup, events, metrics, values

STREAMS = (
    values.task_data,
    values.task_result,
    events.follow,
    backup.download_backup,
    metrics.scrape,
)
