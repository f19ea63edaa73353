"""The types of single values, and the annotations that describe them in `/openapi.json`."""

from typing import Annotated, Any, Literal, NamedTuple, TypedDict


class Keywords:
    """In `Annotated`: keywords to add to the schema of the type."""

    def __init__(self, **keywords: object) -> None:
        self.keywords = keywords


class Named(NamedTuple):
    """In `Annotated`: the name in `/openapi.json` of a response that is a union of objects."""

    name: str


Id = Annotated[str, Keywords(format="uuid")]
Time = Annotated[str, Keywords(format="date-time")]
Count = Annotated[int, Keywords(minimum=0)]
Seconds = Annotated[float, Keywords(minimum=0)]
LeaseToken = Annotated[int, Keywords(minimum=1)]
ClusterTime = Annotated[int, "Cluster time, in milliseconds."]
Cursor = Annotated[str | None, "Cursor of the next page; null on the last page."]
LargeSize = Annotated[
    Count, "In place of a value over 1 MiB: see `/tasks/{id}/data` and `/result`."
]
UnsetFields = Annotated[str, "For Python: which fields of the result's models are unset."]
# It is not `NotRequired`, or type checkers would object to each `task["result"]`.
MaybeLarge = Annotated[Any, "Missing if the response has only its size."]
TaskStatus = Literal[
    "scheduled", "blocked", "pending", "processing", "retrying",
    "completed", "failed", "cancelled", "expired",
]  # fmt: skip
# The dashboard's words for two statuses. Filters take them too, but no response has them.
StatusAlias = Literal["waiting", "running"]
STATUS_ALIASES: dict[StatusAlias, TaskStatus] = {"waiting": "pending", "running": "processing"}


class Success(TypedDict):
    success: Literal[True]
