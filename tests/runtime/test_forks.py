"""Forks that are made from C, which skip Python's hooks: by uWSGI, and by the C library."""

import os
import shutil
import signal
import socket
import subprocess
import sys
import sysconfig
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path

import pytest

from quorate import BlockingClient
from quorate.protocol.wire.ids import new_id
from tests.manual.pages import ROOT
from tests.waiting import until

UWSGI = shutil.which("uwsgi_python{}{}".format(*sys.version_info))
WORKERS = 3
WAIT = 60

IDS = """
import ctypes, os, time
from quorate.protocol.wire.ids import new_id

time.time_ns = lambda: 10**18
new_id(), new_id()
ctypes.PyDLL(None).fork()
os.write(1, f"{new_id()} ".encode())
"""


@contextmanager
def serving(directory, *options, **variables):
    """Run the site. Yields a function that visits the view."""
    if UWSGI is None:
        pytest.skip("needs Debian's uwsgi-plugin-python3, for this version of Python")
    site = Path(__file__).with_name("uwsgi_site.py")
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [UWSGI, "--master", "--need-app", f"--processes={WORKERS}", *options]
        command += [f"--http-socket=fd://{listener.fileno()}", f"--file={site}"]
        # uWSGI embeds the system's Python, which cannot load another build's standard library.
        command += [f"--pythonpath={each}" for each in (ROOT, sysconfig.get_path("purelib"))]
        master = subprocess.Popen(
            [*command, "--disable-logging", "--worker-reload-mercy=600", "--reload-mercy=600"],
            cwd=directory,
            env=os.environ | variables,
            pass_fds=[listener.fileno()],
            process_group=0,
        )
        address = listener.getsockname()

    def visit():
        with closing(HTTPConnection(*address, timeout=WAIT)) as connection:
            connection.request("GET", "/")
            return connection.getresponse().read().decode().split()

    try:
        yield visit
    finally:
        with suppress(ProcessLookupError):
            os.killpg(master.pid, signal.SIGKILL)
        master.wait()


@pytest.mark.long
@pytest.mark.parametrize(
    ("way", "option"),
    [
        pytest.param("blocking", "--enable-threads", marks=pytest.mark.long),
        ("blocking", "--threads=4"),
        ("on_a_loop", "--enable-threads"),
        ("outbox", "--enable-threads"),
        ("celery", "--enable-threads"),
        ("celery", "--single-interpreter"),
    ],
)
def test_all_workers_of_uwsgi_submit_after_their_master_has(small_cluster, tmp_path, way, option):
    queue, workers, ids = new_id(), set(), set()
    url = small_cluster[0].replace("127.0.0.1", "localhost")  # A thread resolves a name.
    site = serving(tmp_path, option, WAY=way, QUEUE=queue, QUORATE_URL=url)

    def have_all_answered():
        worker, *submitted = visit()
        workers.add(worker)
        ids.update(submitted)
        return len(workers) == WORKERS

    with site as visit, BlockingClient(url) as client:
        until(have_all_answered)
        until(lambda: {task["id"] for task in client.tasks(queue=queue)} == ids)
        for worker in workers:
            os.kill(int(worker), signal.SIGHUP)  # It exits, and the master forks another.
        until(lambda: not any(Path("/proc", worker).exists() for worker in workers))

        assert client.task(visit()[1])["queue"] == queue


@pytest.mark.long
def test_a_worker_of_uwsgi_sends_its_own_spans(small_cluster, tmp_path):
    log = tmp_path / "log"
    variables = {"WAY": "blocking", "QUEUE": new_id(), "QUORATE_URL": small_cluster[0]}
    variables |= {"OTEL_TRACES_EXPORTER": "console", "OTEL_BSP_SCHEDULE_DELAY": "0"}

    with serving(tmp_path, "--enable-threads", f"--logto={log}", **variables) as visit:
        _, of_master, of_worker = visit()
        until(lambda: of_worker in log.read_text())

    assert of_master not in log.read_text()


def test_a_fork_from_c_does_not_repeat_the_ids_of_its_parent():
    one, other = subprocess.check_output([sys.executable, "-c", IDS]).split()

    assert one != other
