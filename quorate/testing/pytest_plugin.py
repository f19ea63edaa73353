"""The pytest plugin, with the fixture `quorate_cluster` and the marker `quorate_crashes`.

pytest loads it wherever Quorate is installed, so it imports Quorate only when one of them is used.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from quorate.testing.cluster import MemoryCluster

CRASHES = "quorate_crashes"


@pytest.fixture
def quorate_cluster() -> Iterator[MemoryCluster]:
    """A cluster with one node, in memory. During the test, it is the default cluster.

    `serve` starts workers, `run_until_idle` waits for them, and `advance` lets time pass.
    `submitted` lists the tasks of a handler. Without an encryption key, the test gets one.
    """
    from quorate.conversion.encryption.keys import key_of_test  # noqa: PLC0415
    from quorate.testing.cluster import MemoryCluster  # noqa: PLC0415 - Keeps other tests fast.

    with key_of_test(), MemoryCluster() as cluster:
        yield cluster


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add `--quorate-crash`."""
    parser.getgroup("quorate").addoption(
        "--quorate-crash",
        metavar="POINT",
        help="run each crash test only once, with the fault at this point, such as shop.py:18",
    )


def pytest_configure(config: pytest.Config) -> None:
    """Declare the marker."""
    config.addinivalue_line(
        "markers",
        f"{CRASHES}(modules=[], exclude=[], cancels=False, lost_answers=False, skip_cleanup=True,"
        " points_max=100): run the test once for each point at which a worker can die in your code",
    )


def pytest_collection_finish(session: pytest.Session) -> None:
    """Load the hooks for crash tests, if there are such tests."""
    if any(item.get_closest_marker(CRASHES) for item in session.items):
        session.config.pluginmanager.import_plugin("quorate.testing.crashes.hooks")


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, None, None]:
    """Let the fixture explain a failure that comes from Django's test transaction."""
    __tracebackhide__ = True
    try:
        return (yield)
    except (Exception, pytest.fail.Exception) as error:
        cluster = (getattr(item, "funcargs", None) or {}).get("quorate_cluster")
        if hasattr(cluster, "_explain"):  # A project may have a fixture of its own by this name.
            cluster._explain(error)  # type: ignore[union-attr]
        raise


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """Say for each crash test what was tried, and what was left out."""
    lines = {
        f"{report.nodeid}: {summary}"
        for outcome in ("passed", "failed")
        for report in terminalreporter.getreports(outcome)
        for name, summary in getattr(report, "user_properties", ())
        if name == CRASHES and report.when == "call"
    }
    if lines:
        terminalreporter.section("crash tests")
        terminalreporter.line("\n".join(sorted(lines)))
