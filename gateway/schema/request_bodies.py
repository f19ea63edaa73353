"""The fields of small request bodies, with their limits and descriptions.

`requests.py` validates bodies against the `Shape` objects defined here, and `/openapi.json` is
generated from the same objects. Workers' requests are in `worker_bodies.py`.
"""

from __future__ import annotations

from quorate.gateway.resources.task_options import check_name, check_type
from quorate.gateway.schema import field_types
from quorate.gateway.schema.fields import Field, Shape

check_token = field_types.integer(1, (1 << 63) - 1)

DEAD_QUEUE = Field("queue", check_name, "Only dead letters of this queue.")
DEAD_TYPE = Field("type", check_type, "Only dead letters of this type.")
DEAD_FILTER = Shape("DeadFilter", DEAD_QUEUE, DEAD_TYPE)

NOTHING = Shape("Nothing")
