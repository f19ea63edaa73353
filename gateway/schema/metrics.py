"""Builds the metric families of Prometheus. Each name gets the prefix `quorate_`."""

from __future__ import annotations

from collections.abc import Mapping

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric


def gauge(name: str, description: str, value: float) -> Metric:
    return GaugeMetricFamily(f"quorate_{name}", description, value=value)


def counter(name: str, description: str, value: float) -> Metric:
    return CounterMetricFamily(f"quorate_{name}", description, value=value)


def gauges(name: str, description: str, label: str, values: Mapping[str, float | None]) -> Metric:
    """A gauge for each value of *label*, except where its number is None."""
    family = GaugeMetricFamily(f"quorate_{name}", description, labels=[label])
    for label_value, value in values.items():
        if value is not None:
            family.add_metric([label_value], value)
    return family


def counters(name: str, description: str, label: str, values: Mapping[str, float]) -> Metric:
    """A counter for each value of *label*."""
    family = CounterMetricFamily(f"quorate_{name}", description, labels=[label])
    for label_value, value in values.items():
        family.add_metric([label_value], value)
    return family
