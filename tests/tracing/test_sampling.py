"""Spans that are not even started are those that the sampler would drop."""

from __future__ import annotations

import pytest
from opentelemetry.sdk.trace import TracerProvider, sampling
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from quorate.tracing.export import Export
from quorate.tracing.sampling import Sampling
from quorate.tracing.spans import Spans

pytestmark = pytest.mark.slow

QUARTER = sampling.TraceIdRatioBased(0.25)


class Own(sampling.TraceIdRatioBased):
    def should_sample(self, *args, **kwargs):
        return sampling.ALWAYS_ON.should_sample(*args, **kwargs)


def provider_with(sampler):
    return TracerProvider(sampler=sampler, shutdown_on_exit=False)


@pytest.mark.parametrize(
    "sampler",
    [
        sampling.ALWAYS_ON,
        sampling.DEFAULT_ON,
        QUARTER,
        sampling.ParentBased(QUARTER),
        sampling.ParentBased(QUARTER, remote_parent_not_sampled=sampling.ALWAYS_ON),
        Own(0.25),
    ],
)
def test_the_prediction_for_a_child_is_the_decision_of_the_sampler(sampler):
    tracer = provider_with(sampler).get_tracer("test")
    for parent in (f"00-{digit * 32}-{'1' * 16}-0{flags}" for digit in "34" for flags in range(4)):
        context = TraceContextTextMapPropagator().extract({"traceparent": parent})

        is_recorded = tracer.start_span("child", context).is_recording()

        assert Sampling(tracer).drops_child_of(parent) != is_recorded


@pytest.mark.parametrize("sampler", [QUARTER, sampling.ParentBased(QUARTER)])
def test_new_traces_are_sampled_at_the_ratio_and_by_their_ids(sampler):
    spans, sampled = Spans(provider_with(sampler)), 0
    for _ in range(1_000):
        is_started = spans.submit([{"id": "a", "type": "t"}], headers := {}) is not None
        _, trace_id, _, flags = headers["traceparent"].split("-")
        decision = QUARTER.should_sample(None, int(trace_id, 16), "submit").decision
        assert is_started == decision.is_sampled() == int(flags, 16) % 2
        sampled += is_started

    assert 140 < sampled < 360  # Eight standard deviations.


def test_a_sampler_of_the_program_sees_every_new_trace():
    tracer = provider_with(sampling.ParentBased(Own(0))).get_tracer("test")

    assert Sampling(tracer).new_trace() == (None, False)


def test_sampled_spans_have_the_ids_that_were_sent():
    exporter, provider = InMemorySpanExporter(), provider_with(sampling.ParentBased(QUARTER))
    export = Export(lambda: exporter, delay_seconds=600, batch_max=1_000, waiting_max=1_000)
    provider.add_span_processor(export)
    spans, sent = Spans(provider), set()
    while len(sent) < 10:
        if submitting := spans.submit([{"id": "a", "type": "t"}], headers := {}):
            with submitting:
                spans.begin_commit(headers["traceparent"], "node")[1].end(None)
            sent.add(tuple(int(part, 16) for part in headers["traceparent"].split("-")[1:]))

    provider.shutdown()

    found = exporter.get_finished_spans()
    for name in ("submit t", "commit"):
        ids = [span.parent or span.context for span in found if span.name == name]
        assert {(each.trace_id, each.span_id, each.trace_flags) for each in ids} == sent
