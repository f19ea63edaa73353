"""When traces are recorded, and which modules a process imports for them."""

from __future__ import annotations

import subprocess
import sys

import pytest

from quorate.tracing.active import is_configured

pytestmark = pytest.mark.slow

ENDPOINT = {"OTEL_EXPORTER_OTLP_ENDPOINT": "http://127.0.0.1:4318"}
PROTOCOL = "OTEL_EXPORTER_OTLP_PROTOCOL"

SUBMITTING = """
import sys
from quorate import BlockingClient, Context, task
from quorate.testing.cluster import MemoryCluster

@task("noop")
def noop(context: Context) -> None: pass

with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
    cluster.serve(noop)
    client.submit(noop).result(timeout=30)
assert not [name for name in sys.modules if name.startswith("opentelemetry")]
"""

OWN_PROVIDER = """
from opentelemetry import trace
from quorate.tracing import active
active.start("quorate-worker", "worker1")
ours = trace.get_tracer_provider()
assert active.active().provider is ours
assert ours.resource.attributes["service.name"] == "quorate-worker"
assert ours.resource.attributes["service.instance.id"] == "worker1"
"""

PROGRAMS_PROVIDER = """
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from quorate.tracing import active
assert active.active() is not None
theirs = TracerProvider()
trace.set_tracer_provider(theirs)
active.start("quorate-worker", "worker1")
assert active.active().provider is theirs is trace.get_tracer_provider()
"""


def run(program: str, **variables: str) -> str:
    """Run *program* to its end and return what it wrote to standard error."""
    ended = subprocess.run(
        [sys.executable, "-c", program],
        env={"PATH": "", **variables},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert ended.returncode == 0, ended.stderr
    return ended.stderr


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        ({}, False),
        (ENDPOINT, True),
        ({"OTEL_TRACES_EXPORTER": "console"}, True),
        ({**ENDPOINT, "OTEL_TRACES_EXPORTER": "none"}, False),
        ({**ENDPOINT, "OTEL_SDK_DISABLED": "TRUE"}, False),
        ({"OTEL_SERVICE_NAME": "shop"}, False),
    ],
)
def test_the_standard_variables_switch_tracing_on(
    variables: dict[str, str], *, expected: bool
) -> None:
    assert is_configured(variables) is expected


@pytest.mark.long
def test_without_configuration_a_task_loads_nothing_of_opentelemetry() -> None:
    run(SUBMITTING)


@pytest.mark.long
def test_a_process_of_ours_has_a_provider_for_everybody() -> None:
    run(OWN_PROVIDER, **ENDPOINT)


@pytest.mark.long
def test_the_provider_of_the_program_comes_first() -> None:
    run(PROGRAMS_PROVIDER, **ENDPOINT)


@pytest.mark.long
def test_names_of_exporters_and_protocols_may_have_any_case():
    variables = {"OTEL_TRACES_EXPORTER": "OTLP, Console,", PROTOCOL: "HTTP/Protobuf"}

    assert run(OWN_PROVIDER, **variables) == ""


@pytest.mark.long
@pytest.mark.parametrize(
    ("variable", "value", "message"),
    [
        ("OTEL_TRACES_EXPORTER", "pigeon", "the exporter 'pigeon' is not installed"),
        (PROTOCOL, "grpc", "install opentelemetry-exporter-otlp-proto-grpc"),
        (PROTOCOL, "http/json", f"{PROTOCOL} must be http/protobuf or grpc, not 'http/json'"),
    ],
)
def test_a_missing_exporter_is_only_logged(variable, value, message):
    program = "from quorate.tracing.active import active; assert active() is None"

    said = run(program, **ENDPOINT, **{variable: value})

    assert said.count("\n") == 1
    assert message in said
    assert "[tracing]" not in said
