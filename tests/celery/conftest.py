"""Real Celery workers, each test's under its own prefix."""

import json
import os
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from celery import VERSION, Celery

from quorate import BlockingClient
from quorate.client.portal import Portal
from quorate.node.local.cluster import LocalCluster, LocalSettings
from quorate.protocol.wire.ids import new_id
from tests.conditions import only_if
from tests.ports import next_base
from tests.waiting import until

POOLS = ("prefork", "threads", "gevent", "solo")
WAIT = 120

needs_celery_5_7 = only_if(VERSION >= (5, 7))


class Site(ExitStack):
    """An application: a producer in this process, and the programs that it starts."""

    def __init__(self, urls, directory, *, url=None, query="", **settings):
        super().__init__()
        self.prefix = f"app{new_id()[-8:]}"
        hosts = ",".join(each.removeprefix("http://") for each in urls)
        self.url = url or f"quorate://{hosts}/{self.prefix}{query}"
        self.directory = directory
        self.settings = {"broker_url": self.url, "result_backend": self.url, **settings}
        self.app = self.enter_context(Celery(set_as_current=False, fixups=set()))
        self.app.conf.update(self.settings)
        self.client = self.enter_context(BlockingClient(urls))

    def job(self, name, *args, **options):
        return self.app.signature(f"jobs.{name}", args, **options)

    def start(self, *arguments, app="jobs"):
        return self.python("-m", "celery", "-A", app, *arguments)

    def python(self, *arguments, **options):
        path = os.pathsep.join([str(Path(__file__).parent), os.environ.get("PYTHONPATH", "")])
        given = {"JOBS_SETTINGS": json.dumps(self.settings), "JOBS_URL": self.url}
        inherited = {name: text for name, text in os.environ.items() if "DJANGO" not in name}
        process = subprocess.Popen(
            [sys.executable, *arguments],
            cwd=self.directory,
            env=inherited | given | {"PYTHONPATH": path, "C_FORCE_ROOT": "1"},
            process_group=0,
            **options,
        )
        self.callback(kill, process)
        return process

    def worker(self, pool="prefork", *options):
        name = f"{pool}@{new_id()[-8:]}"
        process = self.start("worker", "-n", name, "-P", pool, "-c", "2", *options)
        until(lambda: self.runs(name) or process.poll() is not None)
        process.name = name
        return process

    def runs(self, name):
        file = self.directory / name
        return len(file.read_text()) if file.exists() else 0

    def holding(self, name, **options):
        """Submit a task that runs until `release`, and wait until it has started."""
        result = self.job("hold", name, **options).delay()
        until(lambda: self.runs(name))
        return result

    def release(self, name):
        (self.directory / f"{name}.go").touch()

    def ended(self, result):
        return self.client.task(result.id, wait=60)

    def tasks(self, **filters):
        return list(self.client.tasks(queue=f"{self.prefix}.celery", **filters))


def kill(process):
    if process.returncode is None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@pytest.fixture
def make_site(request, tmp_path):
    with ExitStack() as stack:

        def make(urls=None, **settings):
            urls = urls or request.getfixturevalue("small_cluster")
            return stack.enter_context(Site(urls, tmp_path, **settings))

        yield make


@pytest.fixture
def lease_seconds():
    """A module whose tests wait for the end of a lease overrides this."""
    return 15


@pytest.fixture
def cluster(tmp_path, lease_seconds):
    """Three nodes. `cluster.run` runs the cluster's coroutines."""
    ports = {"http_port": next_base(), "raft_port": next_base()}
    settings = LocalSettings(data=tmp_path, workers=0, lease_seconds=lease_seconds, **ports)
    cluster, portal = LocalCluster(settings), Portal("cluster")
    cluster.run = portal.run
    try:
        cluster.run(cluster.start())
        cluster.run(cluster.wait_ready())
        yield cluster
    finally:
        portal.close(cluster.__aexit__(None, None, None))
