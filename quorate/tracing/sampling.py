"""Predicts which spans the SDK's standard samplers drop, so that these need not be started.

Starting a span costs as much as submitting a task, even if the span is dropped. For other samplers
and providers nothing is predicted, so they see every span. This module does not import the SDK.
"""

from __future__ import annotations

import re
from copy import copy
from random import getrandbits
from typing import Any

from opentelemetry.trace import TraceFlags, Tracer

_SDK = "opentelemetry.sdk.trace"
_IDS = 1 << 64  # The ratio applies to the lower 64 bits of a trace id.
_LOW_BITS = _IDS - 1
_RATIO = re.compile(r"TraceIdRatioBased\{([\d.e-]+)\}")
_PARENT_BASED = re.compile(
    r"ParentBased\{root:(.*),remoteParentSampled:\w+,remoteParentNotSampled:AlwaysOffSampler,"
    r"localParentSampled:\w+,localParentNotSampled:AlwaysOffSampler\}"
)
_NOT_SAMPLED = frozenset("02468ace")  # The last digit of a `traceparent`.
_RANDOM = getattr(TraceFlags, "RANDOM_TRACE_ID", 0)  # Older versions lack this flag.
_FLAGS = (f"{_RANDOM | TraceFlags.SAMPLED:02x}", f"{_RANDOM:02x}")  # If sampled, and if dropped.


class Sampling:
    """What is known about the sampler of one tracer."""

    def __init__(self, tracer: Any) -> None:
        sampler: Any = getattr(tracer, "sampler", None)
        described = sampler.get_description() if _is_of_sdk(sampler) else ""
        parent_based = _PARENT_BASED.fullmatch(described)
        ratio = _RATIO.fullmatch(parent_based[1] if parent_based else described)
        self._obeys_parent = parent_based is not None
        self._bound = _IDS  # Traces whose ids are not below it are dropped.
        self._tracer = tracer
        if ratio and _is_of_sdk(getattr(sampler, "_root", sampler), tracer.id_generator):
            self._bound = round(float(ratio[1]) * _IDS)

    def drops_child_of(self, traceparent: str) -> bool:
        """Whether a span with this valid parent is certainly dropped. A state may follow it."""
        if self._obeys_parent:
            return traceparent[54:55] in _NOT_SAMPLED
        return int(traceparent[19:35], 16) >= self._bound

    def new_trace(self) -> tuple[str | None, bool]:
        """Draw the `traceparent` of a new trace, and tell whether the trace is dropped.

        The first is None if the tracer must decide.
        """
        if self._bound == _IDS:
            return None, False
        bits = getrandbits(192)
        digits, is_dropped = bits.to_bytes(24).hex(), bits & _LOW_BITS >= self._bound
        return f"00-{digits[16:]}-{digits[:16]}-{_FLAGS[is_dropped]}", is_dropped

    def tracer_for(self, drawn: str | None) -> Tracer:
        """A tracer whose span has the ids that `new_trace` has *drawn*, if any."""
        own = self._tracer
        if drawn is not None:
            own = copy(own)
            ids = own.id_generator = copy(own.id_generator)
            ids.generate_trace_id = lambda: int(drawn[3:35], 16)
            ids.generate_span_id = lambda: int(drawn[36:52], 16)
        tracer: Tracer = own
        return tracer


def _is_of_sdk(*parts: object) -> bool:
    return all(type(each).__module__.startswith(_SDK) for each in parts)
