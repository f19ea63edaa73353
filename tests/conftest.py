"""Fixtures for all tests: real clusters, each on its own ports."""

from __future__ import annotations

import gc
import json
import os
import random
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

from quorate.base import compiled

# The test process imports the Python sources instead of the compiled modules, so that tests can
# patch functions and measure coverage. Subprocesses use whichever form is installed, as users do.
# The long check also runs the tests of the compiled modules in that form, and the gate some.
if os.environ.get("QUORATE_TEST_COMPILED"):
    assert compiled.is_compiled(), "nothing was compiled of these sources"
else:
    compiled.forgo()

from quorate.client.known_cluster import forget_clusters
from quorate.conversion.scrubbing import OWN
from quorate.node.local.cluster import LocalCluster, LocalSettings
from quorate.runtime.child_process import PARENT_VARIABLE
from quorate.runtime.once import forget_marks
from quorate.worker.session import session
from quorate.worker.steps.running import staying
from tests import skips
from tests.command_server import CommandServer
from tests.ports import next_base
from tests.seeds import IS_FIXED, SEED
from tests.suites import (  # noqa: F401 - pytest finds its hooks here.
    pytest_addoption,
    pytest_collection_modifyitems,
    pytest_configure,
    pytest_ignore_collect,
    pytest_pycollect_makeitem,
)

# In background jobs of a shell, SIGINT is ignored, and child processes would inherit this.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)
if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:  # `nohup` does the same with SIGHUP.
    signal.signal(signal.SIGHUP, signal.SIG_DFL)

# Thousands of collected tests make each full garbage collection slow, so collect less often.
gc.set_threshold(20_000)
# Such a collection must not make a workflow look costly, because tests count its runs.
staying.COSTLY_SECONDS = 5
STALL_SECONDS = session.STALL_SECONDS

# Hypothesis tries 30 examples for each property, or 100 if QUORATE_TEST_EXAMPLES is set.
EXAMPLES = 100 if "QUORATE_TEST_EXAMPLES" in os.environ else 30
settings.register_profile(
    "quorate",
    settings(),
    max_examples=EXAMPLES,
    # The same examples in each run, so that neither tests nor coverage vary. `make search` gives
    # its seed with --hypothesis-seed.
    derandomize=IS_FIXED,
    database=None,
    # Hypothesis measures wall time, which depends on the load of the host.
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("quorate")
# Hypothesis also draws constants from our modules that happen to be imported. Its examples would
# then depend on the tests that ran before, and no setting turns this off.
providers._get_local_constants = lambda: providers._local_constants

# Each process that imports aiohttp loads the host's CA certificates twice. This takes a fifth of a
# worker's start time, and these tests do not need the certificates.
NO_AUTHORITIES = {"SSL_CERT_FILE": os.devnull}

StartCluster = Callable[..., Awaitable[LocalCluster]]


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Look for no garbage among the collected tests, which stay to the end."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_sessionstart(session):
    session.config.pluginmanager.register(skips)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    """Escape lone surrogates in captured output. They would end a run with several processes."""
    report = yield
    report.sections = [
        (title, text.encode(errors="backslashreplace").decode()) for title, text in report.sections
    ]
    return report


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup():
    """Do for all kinds of clusters what `MemoryCluster` does at its end, before any fixture."""
    forget_clusters()
    forget_marks()
    # After a stall of a busy host, a worker would return its leases, and tests count deliveries.
    session.STALL_SECONDS = 600


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item, nextitem):
    """Collect garbage between files, and never visit the rest again.

    A full collection in this process takes seconds. During a test, it stalls the in-memory nodes,
    which then take leases back.
    """
    try:
        return (yield)
    finally:
        if nextitem and nextitem.path != item.path:
            gc.collect()
            gc.freeze()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    """Freeze all objects again after a crash test, whose last trial thaws them."""
    try:
        return (yield)
    finally:
        if item.get_closest_marker("quorate_crashes"):
            gc.freeze()


@pytest.fixture
def noticed_stalls() -> None:
    """Let the workers of this process notice stalls, as other workers do."""
    session.STALL_SECONDS = STALL_SECONDS


@pytest.fixture(autouse=True)
def _seeded() -> None:
    """Seed the module `random`, whatever tests this process has run before."""
    random.seed(SEED)


@pytest.fixture(autouse=True)
def _without_earlier_secrets() -> None:
    """The token of an earlier test's worker must not be masked in this test's values."""
    vars(OWN).clear()


@pytest.fixture
def free_port() -> int:
    """The first of ten ports that no other test process uses."""
    return next_base()


@pytest.fixture
async def start_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[StartCluster]:
    """Start a real cluster and wait until it is ready; it ends with the test."""
    for name, value in NO_AUTHORITIES.items():
        monkeypatch.setenv(name, value)
    async with AsyncExitStack() as stack:

        async def start(**settings: Any) -> LocalCluster:
            cluster = LocalCluster(
                LocalSettings(
                    data=tmp_path, http_port=next_base(), raft_port=next_base(), **settings
                )
            )
            await stack.enter_async_context(cluster)
            await cluster.start()
            await cluster.wait_ready()
            return cluster

        yield start


class CommandLine:
    """Runs `quorate` as a user would, in a separate directory."""

    def __init__(self, directory: Path, server: CommandServer) -> None:
        self.directory = directory
        self._server = server
        # Remove the settings of the user who runs the tests.
        self.environment = {
            name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")
        } | NO_AUTHORITIES

    def run(
        self, *arguments: str, given: str = "", **variables: str
    ) -> subprocess.CompletedProcess[str]:
        """Run a command to its end, with *given* as its standard input."""
        if arguments[:1] == ("chaos",) and compiled.is_available():
            return self.run_fresh(*arguments, **variables)  # It cannot patch the server's modules.
        return self._server.run(
            arguments,
            directory=self.directory,
            environment=self.environment | variables,
            given=given,
        )

    def run_fresh(self, *arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
        """Run a command to its end in a new interpreter, which loads only what it needs."""
        return subprocess.run(
            self.command(*arguments),
            cwd=self.directory,
            env=self.environment | variables,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )

    @contextmanager
    def running(self, *arguments: str, **variables: str) -> Iterator[subprocess.Popen[str]]:
        """Run a command until the context ends. Its output can be read line by line."""
        with subprocess.Popen(
            self.command(*arguments),
            cwd=self.directory,
            env=self.environment | variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as process:
            try:
                yield process
            finally:
                process.terminate()
                # Read all output, because the command might wait for a reader.
                process.communicate(timeout=60)

    @staticmethod
    def command(*arguments: str) -> list[str]:
        """The installed command, as a shell would find it."""
        return [str(Path(sys.executable).with_name("quorate")), *arguments]


@pytest.fixture(scope="session")
def command_server() -> Iterator[CommandServer]:
    """The process that `CommandLine.run` uses."""
    with CommandServer() as server:
        yield server


@pytest.fixture
def command_line(tmp_path: Path, command_server: CommandServer) -> CommandLine:
    """The `quorate` command."""
    return CommandLine(tmp_path, command_server)


@pytest.fixture(scope="session")
def small_cluster(
    tmp_path_factory: pytest.TempPathFactory, command_server: CommandServer
) -> Iterator[list[str]]:
    """One node and one worker for all tests of this process; returns the URLs.

    Tests use their own ids and queues, and must not change the worker or the queue `default`.
    """
    command_line = CommandLine(tmp_path_factory.mktemp("small_cluster"), command_server)
    with one_node(command_line) as urls:
        yield urls


@contextmanager
def one_node(command_line: CommandLine) -> Iterator[list[str]]:
    """A node and a worker for tests that change or stop them; returns the URLs."""
    options = ("--nodes", "1", "--workers", "1", "--port", str(next_base()), "--json")
    # If the tests are killed, this ends the processes and deletes their data.
    parent = {PARENT_VARIABLE: str(os.getpid())}
    with command_line.running("up", *options, "--data", "data", **parent) as process:
        assert process.stdout is not None
        events = (json.loads(line) for line in process.stdout)
        yield next(event["urls"] for event in events if event["event"] == "ready")
