"""The processes that handlers have started do not outlive a worker that abandons its runs."""

import os
import signal

import pytest

from tests.processes import is_running
from tests.waiting import until
from tests.worker.hosts import END_SECONDS, interrupt_until_ended, until_ended

pytestmark = pytest.mark.long


@pytest.mark.parametrize(
    "type_",
    [pytest.param("plain", marks=pytest.mark.slow), "awaiting", "forking", "pooling", "in_process"],
)
def test_they_end_after_the_drain_unless_they_have_a_session_of_their_own(host, type_):
    worker = host.start("--drain-seconds", "0")
    daemon = host.killed_at_end(host.run("background", data=True))
    descendant = host.subprocess_of(type_)

    worker.terminate()

    until_ended(worker.pid, descendant)
    assert (worker.wait(), is_running(daemon)) == (0, True)
    assert not (host.directory / "continued").exists()


@pytest.mark.parametrize("end", [pytest.param("cancel", marks=pytest.mark.slow), "crash"])
def test_a_process_group_of_their_own_ends_with_the_process_of_their_task(host, end):
    host.start()
    handle = host.client.submit("in_own_group", "group", max_attempts=1)
    descendant = host.pid_in("group")

    if end == "cancel":
        handle.cancel()
    else:
        os.kill(os.getsid(descendant), signal.SIGKILL)

    handle.ended(END_SECONDS)
    until_ended(descendant)
    assert not (host.directory / "continued").exists()


def test_they_end_if_their_shell_has_timed_out(host):
    host.start()

    handle = host.client.submit("impatient", "pipeline", max_attempts=1)

    assert handle.ended(END_SECONDS)["error"].startswith("TimeoutExpired")
    until_ended(host.pid_in("pipeline"))


def test_they_stay_if_no_run_is_abandoned(host):
    worker = host.start()
    descendant = host.killed_at_end(host.run("background", data=False))

    worker.terminate()

    assert (worker.wait(END_SECONDS), is_running(descendant)) == (0, True)


def test_what_a_script_has_started_before_the_worker_stays(host):
    script = ("sh", "-c", 'sleep 600 & echo $! > proxy; exec "$@"', "sh")
    worker = host.start("--drain-seconds", "0", before=script)
    proxy, descendant = host.pid_in("proxy"), host.subprocess_of("plain")

    worker.terminate()

    until_ended(worker.pid, descendant)
    assert is_running(proxy)


def test_they_end_at_a_second_ctrl_c(host):
    worker = host.start("--drain-seconds", "600")
    descendants = [host.subprocess_of("plain"), host.subprocess_of("in_process")]
    worker.terminate()
    until(lambda: "waiting up to" in host.log)

    interrupt_until_ended(worker.pid)

    until_ended(*descendants)
    assert worker.wait() == -signal.SIGINT


def test_they_end_at_a_second_ctrl_c_while_the_gil_is_held(host):
    worker = host.start("--drain-seconds", "600")
    host.reading("freeze")
    descendant = host.subprocess_of("plain")
    worker.terminate()
    until(lambda: "waiting up to" in host.log)
    host.heartbeats(2)  # From then on, Ctrl-C is another request.
    host.open()
    host.heartbeats_while_frozen(1)

    worker.send_signal(signal.SIGINT)

    until_ended(worker.pid, descendant)


def test_they_end_when_blocked_slots_restart_the_worker(host):
    worker = host.start("--restart-when-blocked", "1")

    descendant = host.subprocess_of("plain", timeout=2)

    until_ended(descendant)
    assert host.run("pid") == worker.pid


def test_they_end_at_a_reload(host):
    reloader = host.start("--reload", "--drain-seconds", "0")
    descendant = host.subprocess_of("plain")

    host.module.write_text(host.module.read_text().replace('"plain"', '"renamed"'))

    until_ended(descendant)
    assert reloader.poll() is None
