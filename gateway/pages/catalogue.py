"""The paths of the API whose handlers write their responses themselves."""

from __future__ import annotations

from quorate.gateway.pages import backup, events, metrics

STREAMS = (events.follow, backup.download, metrics.scrape)
