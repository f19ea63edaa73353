"""PostgreSQL, and a real worker of the project `ledger`."""

import json
import os
import signal
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

import psycopg
import pytest

from benchmarks.postgres import new_data, programs, serving
from quorate import BlockingClient
from quorate.testing.cluster import MemoryCluster
from tests.ports import next_port
from tests.waiting import until

each_kind = pytest.mark.parametrize("kind", ["plain", "on_loop", "in_process"])

TABLE = "CREATE TABLE entries (amount integer)"
INSERT = "INSERT INTO entries VALUES (1)"
SESSIONS = "SELECT count(*) FROM pg_stat_activity WHERE datname = 'postgres' AND usename = 'test'"
WAITING = "SELECT pid FROM pg_locks WHERE NOT granted"
POOL_OF_ONE = {"OPTIONS": {"pool": {"min_size": 1, "timeout": 5}}}
KEPT = {"CONN_MAX_AGE": 600}


class Server(ExitStack):
    """PostgreSQL."""

    def __init__(self, data):
        super().__init__()
        self._data, self._port = data, next_port()
        self.settings = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres"}
        self.settings |= {"HOST": "127.0.0.1", "PORT": self._port, "USER": "test"}

    def restart(self):
        self.close()
        self.enter_context(serving(self._data, self._port, "--fsync=off"))
        url = f"postgresql://test@127.0.0.1:{self._port}/postgres"
        self.connection = self.enter_context(psycopg.connect(url, autocommit=True))

    @contextmanager
    def silent(self):
        """Answer no new connection. Yields a function that counts those that wait."""
        pid = int(Path(self._data, "postmaster.pid").read_text().split()[0])

        def count_waiting():
            rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
            listening = (f"0100007F:{self._port:04X}", "0A")
            return sum(int(row[4][-8:], 16) for row in rows if (row[1], row[3]) == listening)

        os.kill(pid, signal.SIGSTOP)
        try:
            yield count_waiting
        finally:
            os.kill(pid, signal.SIGCONT)

    def count_others(self):
        return self.connection.execute(SESSIONS).fetchone()[0] - 1


class Ledger:
    """Submits the ledger's tasks."""

    def __init__(self, client):
        self.client = client

    def start(self, kind, *actions, **options):
        data = {"args": list(actions)}
        return self.client.submit(f"ledger.tasks.{kind}", data, **{"max_attempts": 1, **options})

    def run(self, kind, *actions, **options):
        return self.start(kind, *actions, **options).result(timeout=60)

    def error(self, kind, *actions):
        return self.start(kind, *actions).ended(timeout=60)["error"]

    def together(self, count):
        handles = [self.start(("plain", "on_loop")[n % 2], count) for n in range(count)]
        return {each.result(timeout=60)["session"] for each in handles}

    def cancel_while_running(self, kind):
        handle = self.start(kind, "outlast")
        until(lambda: self.client.task(handle.id)["progress"])
        handle.cancel()
        handle.ended(timeout=60)


@contextmanager
def working(database, *, slots=1, reuses=True, driver="", **options):
    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        options |= {"url": cluster.url} | ({} if reuses is None else {"reuse_connections": reuses})
        has_outbox = options.setdefault("outbox", False) is not False
        options = {name: value for name, value in options.items() if value is not None}
        variables = {
            "DJANGO_SETTINGS_MODULE": "ledger.settings",
            "LEDGER_DATABASE": json.dumps(database),
            "LEDGER_DRIVER": driver,
            "LEDGER_OPTIONS": json.dumps(options),
        }
        manage = Path(__file__).with_name("manage.py")
        if has_outbox:
            migrate = [sys.executable, manage, "migrate", "--verbosity=0"]
            subprocess.run(migrate, env=os.environ | variables, check=True)
        command = [sys.executable, manage, "quorate_worker", f"--slots={slots}"]
        with subprocess.Popen(command, env=os.environ | variables) as worker:
            try:
                yield Ledger(client)
            finally:
                worker.terminate()


@pytest.fixture(scope="module")
def server():
    if programs() is None:
        pytest.skip("PostgreSQL is not installed")
    with new_data() as data, Server(data) as server:
        server.restart()
        server.connection.execute(TABLE)
        yield server
