"""What the settings of queues and limits have in common: maximums and rates.

The command line imports this module, so it must not import the server.
"""

from __future__ import annotations

from collections.abc import Mapping

from quorate.base.values.constants import COUNT_MAX
from quorate.cluster.state_machine.records.settings import Rate
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Check, number
from quorate.protocol.validation.fields import Field, Shape
from quorate.protocol.validation.task_options import SECONDS_MAX

_check_count = field_types.integer(1, COUNT_MAX)
check_maximum = field_types.or_null(_check_count)

COUNT = Field("count", _check_count, "How many tasks may start in the period.", is_required=True)
SECONDS = Field(
    "seconds",
    field_types.thousandths(1, SECONDS_MAX),
    "Length of the period. Task starts are spread evenly over the period.",
    is_required=True,
)
BURST = Field(
    "burst", _check_count, "How many tasks may start at once after an idle period.", default=1
)
RATE = Shape("Rate", COUNT, SECONDS, BURST, what='the rate, such as {"count": 10, "seconds": 60},')


def _check_rate() -> Check[Rate | None]:
    check = field_types.or_null(RATE.nested())

    def read(value: object) -> Rate | None:
        fields = check(value)
        return None if fields is None else Rate(fields[COUNT], fields[SECONDS], fields[BURST])

    return Check(read, check.schema)


check_rate = _check_rate()


def keep_field(attributes: Mapping[str, str]) -> Field[tuple[str, ...]]:
    """The field `keep`. *attributes* has the state machine's name for each setting."""
    return Field(
        "keep",
        field_types.list_of(field_types.one_of(attributes), items_max=len(attributes)),
        "The settings that keep their stored values, whatever the request has for them.",
        default=[],
    )


def serialize_rate(rate: Rate | None) -> types.Rate | None:
    """A rate in the form in which requests give it."""
    if rate is None:
        return None
    return {"count": rate.count, "seconds": number(rate.period_ms), "burst": rate.burst}
