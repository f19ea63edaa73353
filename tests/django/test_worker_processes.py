"""`manage.py quorate_worker` treats its processes as `quorate worker` does."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.worker.runs.open_resources import CLOSE_SECONDS
from tests.copies import copy_sources
from tests.ports import next_port
from tests.processes import children_of
from tests.waiting import until
from tests.worker.hosts import END_SECONDS, running_host, until_ended

pytestmark = pytest.mark.long

TASKS = """
import unruly

@task
def plain(): unruly.plain.function("plain")

@task
def freeze(): unruly.freeze.function("pipe")

@task
def pid_if_imported(module): return unruly.pid_if_imported.function(module)

@task
def read(pipe): return open(pipe).read()

@task
def hang_once():
    from quorate.worker.runs import hung_runs
    hung_runs.HUNG_SECONDS = 1
    if unruly.os.path.exists("hung"):
        return "retried"
    open("hung", "w").close()
    __import__("threading").Event().wait()

def log_as_django():
    import logging
    logging.getLogger("django.tasks").info("routine line")  # The logger of Django 6.
    logging.getLogger("django.tasks").warning("alarming line")

@task
def logs(): log_as_django()

@options(process=True)
@task
def logs_in_process(): log_as_django()
"""
NO_ARGUMENTS = {"args": [], "kwargs": {}}


@pytest.fixture
def host(command_line, database, tmp_path):
    copy_sources(Path(__file__).parent, tmp_path)
    with (tmp_path / "shop" / "tasks.py").open("a") as source:
        source.write(TASKS)
    os.mkfifo(tmp_path / "pipe")
    with running_host(command_line) as running:
        running.command = (sys.executable, "manage.py", "quorate_worker")
        running.environment |= {"SHOP_CLUSTER": running.url, "SHOP_DATABASE": database}
        yield running


def freeze(host, **options):
    host.client.submit("shop.tasks.freeze", NO_ARGUMENTS, timeout=2, max_attempts=1, **options)
    host.open()
    return host.pid_in("frozen")


def test_the_subprocess_of_an_abandoned_run_ends(host):
    worker = host.start("--drain-seconds", "0")
    host.client.submit("shop.tasks.plain", NO_ARGUMENTS)
    descendant = host.pid_in("plain")

    worker.terminate()

    until_ended(worker.pid, descendant)


def test_a_worker_that_freezes_in_a_further_queue_fails_the_liveness_check(host):
    host.start(SHOP_QUEUES="", QUORATE_LIVENESS_FILE="liveness")

    freeze(host, queue="north")

    until(lambda: not host.is_alive())


def test_a_kill_after_a_stop_signal_counts_against_no_task_of_a_further_queue(host):
    worker = host.start("--drain-seconds", "600", SHOP_QUEUES="")
    first = host.client.submit("shop.tasks.plain", NO_ARGUMENTS)
    further = host.client.submit("shop.tasks.plain", NO_ARGUMENTS, queue="north")
    until(lambda: {first.status(), further.status()} == {"processing"})
    worker_id = further.task()["worker_id"]

    worker.terminate()
    until(lambda: host.client.worker(worker_id)["status"] == "draining")
    worker.kill()

    until(lambda: further.status() == "pending")
    assert further.task()["error"] is None


def test_the_tasks_of_further_queues_get_the_whole_drain(host):
    worker = host.start("--drain-seconds", "600", SHOP_QUEUES="")
    long = host.client.submit("shop.tasks.read", {"args": ["pipe"], "kwargs": {}}, queue="north")

    with host.open():
        worker.terminate()
        with pytest.raises(subprocess.TimeoutExpired):  # Longer than other resources may take.
            worker.wait(CLOSE_SECONDS + 2)

    assert worker.wait(END_SECONDS) == 0
    assert (long.status(), long.task()["deliveries"]) == ("completed", 1)


def test_the_drain_of_a_replaced_worker_for_further_queues_ends_in_time(host):
    worker = host.start("--drain-seconds", "1", SHOP_QUEUES="")
    long = host.client.submit("shop.tasks.read", {"args": ["pipe"], "kwargs": {}}, queue="north")

    with host.open():
        host.client.submit("shop.tasks.logs", NO_ARGUMENTS, queue="south").result(END_SECONDS)
        host.heartbeats(6)
        before = long.task()
        worker.terminate()
        worker.wait(END_SECONDS)

    assert (before["status"], before["deliveries"]) == ("processing", 1)
    assert (long.status(), long.task()["error"]) == ("pending", None)
    assert "did not close" not in host.log


@pytest.mark.parametrize(("of_long", "of_hung"), [("north", "default"), ("default", "north")])
def test_a_restart_waits_for_the_runs_of_all_queues(host, of_long, of_hung):
    host.start("--drain-seconds", "0", SHOP_QUEUES="")
    long = host.client.submit("shop.tasks.read", {"args": ["pipe"], "kwargs": {}}, queue=of_long)

    with host.open():
        options = {"queue": of_hung, "timeout": 0.5, "max_attempts": 2}
        hung = host.client.submit("shop.tasks.hang_once", NO_ARGUMENTS, **options)
        until(lambda: "restarts when" in host.log)
        host.heartbeats(14)
        before = hung.status()

    assert (before, hung.result(END_SECONDS)) == ("processing", "retried")
    assert (long.status(), long.task()["deliveries"]) == ("completed", 1)


def test_a_kill_during_a_drain_that_a_blocked_slot_began_still_counts(host):
    worker = host.start("--restart-when-blocked", "1", "--drain-seconds", "600")
    long = host.client.submit("shop.tasks.plain", NO_ARGUMENTS)
    until(lambda: long.status() == "processing")
    worker_id = long.task()["worker_id"]
    host.client.submit("shop.tasks.plain", NO_ARGUMENTS, timeout=0.3, max_attempts=1)

    until(lambda: host.client.worker(worker_id)["status"] == "draining")
    worker.kill()

    until(lambda: long.status() == "pending")
    assert long.task()["error"].startswith("the worker was lost once")


def test_one_of_two_workers_is_replaced_when_it_freezes(host):
    command = host.start("--workers", "2", "--restart-when-blocked", "1")
    host.workers(2)

    until_ended(freeze(host))

    until(lambda: host.log.count("registered as") == 3)
    command.terminate()
    assert command.wait(END_SECONDS) == 0


def test_workers_that_are_still_starting_end_with_a_killed_command(host):
    command = host.start("--workers", "2")
    until(lambda: len(children_of(command.pid)) == 2)
    workers = list(map(host.killed_at_end, children_of(command.pid)))

    command.kill()

    until_ended(*workers)


@pytest.mark.parametrize("module", ["models", "tasks"])
def test_sigterm_during_the_imports_ends_the_first_process_of_a_container(host, module):
    with (host.directory / "shop" / f"{module}.py").open("a") as source:
        source.write("open('pipe').read()\n")
    container, first = host.start_in_container()
    host.open()

    os.kill(first, signal.SIGTERM)

    assert container.wait(END_SECONDS) == 128 + signal.SIGTERM


def test_as_process_1_it_runs_tasks_in_the_process_of_its_wrapper(host):
    module = host.wrap("coverage", "manage.py", "quorate_worker")

    host.start_in_container()

    assert host.run("shop.tasks.pid_if_imported", {"args": [module], "kwargs": {}}) == 1


def test_as_process_1_it_keeps_the_debugger_that_manage_py_has_started(host):
    script = host.directory / "manage.py"
    script.write_text(f"import debugpy\ndebugpy.listen({next_port()})\n{script.read_text()}")

    host.start_in_container()

    assert host.run("shop.tasks.pid_if_imported", {"args": ["debugpy"], "kwargs": {}}) == 1


@pytest.mark.parametrize("name", ["logs", "logs_in_process"])
def test_the_log_level_also_holds_for_django(host, name):
    host.start("--log-level", "warning")

    host.run(f"shop.tasks.{name}", NO_ARGUMENTS)

    assert ("routine line" in host.log, "alarming line" in host.log) == (False, True)


def test_a_single_worker_has_its_number_when_the_models_are_imported(host):
    with (host.directory / "shop" / "models.py").open("a") as source:
        source.write("import os\nassert os.environ['QUORATE_WORKER_NUMBER'] == '1'\n")
    host.start()

    host.workers(1)


def test_workers_that_cannot_start_fail_the_command(host):
    assert host.start("--workers", "2", "--tags", "x" * 200).wait(END_SECONDS) == 1
