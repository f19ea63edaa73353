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
# The parts of a `traceparent`. The third is the half of the trace id to which a ratio applies.
_TRACE_ID, _SPAN_ID, _LOW_HALF = slice(3, 35), slice(36, 52), slice(19, 35)
_LAST_FLAG_DIGIT = slice(54, 55)
_NOT_SAMPLED = frozenset("02468ace")  # The values of that digit without the flag `sampled`.
_RANDOM = getattr(TraceFlags, "RANDOM_TRACE_ID", 0)  # Older versions lack this flag.
_SAMPLED_FLAGS = f"{_RANDOM | TraceFlags.SAMPLED:02x}"
_DROPPED_FLAGS = f"{_RANDOM:02x}"


class Sampling:
    """What is known about the sampler of one tracer."""

    def __init__(self, tracer: Any) -> None:
        # The sampler's description is parsed, because its parts are private attributes.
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
        """Whether a child of this valid *traceparent* is certainly dropped.

        The text may go on with a `tracestate`, so its parts are counted from the start.
        """
        if self._obeys_parent:
            return traceparent[_LAST_FLAG_DIGIT] in _NOT_SAMPLED
        return int(traceparent[_LOW_HALF], 16) >= self._bound

    def new_trace(self) -> tuple[str | None, bool]:
        """Draw the `traceparent` of a new trace, and tell whether the trace is dropped.

        The `traceparent` is None if the tracer must decide.
        """
        if self._bound == _IDS:
            return None, False
        bits = getrandbits(192)
        digits = bits.to_bytes(24).hex()  # A span id of 16 digits, and then a trace id of 32.
        is_dropped = (bits & _LOW_BITS) >= self._bound
        flags = _DROPPED_FLAGS if is_dropped else _SAMPLED_FLAGS
        return f"00-{digits[16:]}-{digits[:16]}-{flags}", is_dropped

    def tracer_for(self, drawn: str | None) -> Tracer:
        """A tracer whose span has the ids that `new_trace` has *drawn*, if any."""
        tracer: Any = self._tracer
        if drawn is not None:
            # The API cannot start a span with given ids, so a copy gets a generator for them.
            tracer = copy(tracer)
            ids = tracer.id_generator = copy(tracer.id_generator)
            ids.generate_trace_id = lambda: int(drawn[_TRACE_ID], 16)
            ids.generate_span_id = lambda: int(drawn[_SPAN_ID], 16)
        typed: Tracer = tracer
        return typed


def _is_of_sdk(*parts: object) -> bool:
    return all(type(part).__module__.startswith(_SDK) for part in parts)
