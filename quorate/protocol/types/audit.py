"""The types of responses about the audit trail."""

from typing import Annotated, Any, Literal, TypedDict

from quorate.protocol.types.values import Count, Cursor, Time


class AuditRecord(TypedDict):
    number: Annotated[Count, "Counts the cluster's records from 1."]
    date: Time
    by: Annotated[str | None, "The name of the token; null if the node needs none."]
    action: Annotated[str, "The name of the operation, as in this document."]
    target: Annotated[str | None, "The id or name of what was acted on."]
    details: Annotated[dict[str, Any], "The fields of the request, without any content of tasks."]
    outcome: Annotated[
        Literal["done", "requested"], "`requested` is written before the action, which may fail."
    ]


class AuditPage(TypedDict):
    records: list[AuditRecord]
    count: Count
    next: Cursor
    retention_days: Count
    dropped: Annotated[
        dict[str, Count], "By action: how many records were removed early, for lack of room."
    ]
