"""The client's methods for the audit trail."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from typing import TypedDict, Unpack

from quorate.client.calls import Calls, page_body
from quorate.client.filters import as_fields
from quorate.protocol import types
from quorate.protocol.wire.timestamps import PointInTime


class AuditFilters(TypedDict, total=False):
    """Filters for the audit trail, all optional."""

    action: str
    without: str  # Actions to leave out, separated by commas.
    by: str  # The name of a token.
    target: str
    after: PointInTime  # At this time or later.
    before: PointInTime


class Audit(Calls):
    """Operations on the audit trail, which records who took which administrative action."""

    async def audit_page(
        self, *, limit: int = 50, cursor: str | None = None, **filters: Unpack[AuditFilters]
    ) -> types.AuditPage:
        """Return a page of records, newest first. Its `next` is the *cursor* for the next page.

        Args:
            limit: the most entries on the page, up to 1,000.
            cursor: the `next` of the page before, or None for the first page.
            **filters: the `AuditFilters` that a record must match.
        """
        return await self.call("audit", page_body(limit, cursor, as_fields(filters)))

    async def audit(
        self, **filters: Unpack[AuditFilters]
    ) -> AsyncGenerator[types.AuditRecord, None]:
        """Yield every record, newest first. Each page is requested when it is needed.

        Args:
            **filters: the `AuditFilters` that a record must match.
        """
        async for record in self._all("audit", "records", as_fields(filters)):
            yield record

    async def set_audit_retention(self, *, days: int) -> None:
        """Keep records for this long. Older ones are deleted at once.

        Args:
            days: the age at which a record is deleted.
        """
        await self.call("set_audit_retention", {"days": days})
