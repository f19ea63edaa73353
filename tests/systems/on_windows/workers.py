"""`quorate worker`, with its processes, its options and Ctrl-C."""

import shutil
import subprocess
import sys
import time
import uuid
from functools import partial
from pathlib import Path

import psutil
import pytest
from console import PATIENCE_SECONDS, Console, have_ended, until

from quorate import BlockingClient, TaskFailed

EMBEDDED = """
import asyncio, os, sys, jobs
from quorate import Worker, WorkerSettings
settings = WorkerSettings(urls=os.environ["QUORATE_URL"], queues=[sys.argv[1]])
sys.exit(asyncio.run(Worker([jobs.wait], settings).run_until_signal()))
"""
MANAGE = """
import sys
from django.core.management import execute_from_command_line
execute_from_command_line(sys.argv)
"""
SETTINGS = """
INSTALLED_APPS = ["quorate.django", "shop"]
TASKS = {"default": {"BACKEND": "quorate.django.QuorateBackend", "QUEUES": []}}
"""
DJANGO_TASKS = "from django.tasks import task\n@task\ndef {}(): ..."


@pytest.fixture
def queue():
    return uuid.uuid4().hex


@pytest.fixture
def submit(queue):
    with BlockingClient() as client:
        yield partial(client.submit, queue=queue, max_attempts=1)


@pytest.fixture
def worker(tmp_path, queue):
    shutil.copy("jobs.py", tmp_path)

    def start(options="", **variables):
        return Console(f"quorate worker 'jobs' --queues {queue} {options}", tmp_path, **variables)

    return start


@pytest.mark.parametrize("options", ["", "--workers 2", "--reload"])
def test_ctrl_c_lets_the_running_tasks_finish(worker, submit, tmp_path, options):
    with worker(f"--drain-seconds 120 {options}") as console:
        in_process = submit("jobs.hold_in_process")
        console.wait_for("holding")
        on_thread = submit("jobs.wait")
        console.wait_for("waiting for go")
        processes = console.processes()

        console.press_ctrl_c()
        console.wait_for("waiting up to")
        (tmp_path / "go").touch()

        assert console.status() == 0
        assert [each.result(timeout=1) for each in (in_process, on_thread)] == ["done", "done"]
        assert until(lambda: have_ended(processes))
        assert "Traceback" not in console.output


@pytest.mark.parametrize("options", ["", "--workers 2"])
def test_a_second_ctrl_c_ends_all_processes(worker, submit, options):
    with worker(f"--drain-seconds 1000 {options}") as console:
        submit("jobs.hold_in_process")
        console.wait_for("holding")
        processes = console.processes()

        console.press_ctrl_c()
        console.wait_for("waiting up to")
        time.sleep(1)  # An earlier one counts as the same request.
        console.press_ctrl_c()

        assert until(lambda: have_ended(processes))


def test_a_subprocess_that_ctrl_c_ends_costs_no_attempt(worker, submit):
    with worker() as console:
        handle = submit("jobs.hold", max_attempts=2)
        console.wait_for("holding")

        console.press_ctrl_c()

        assert (console.status(), handle.status()) == (0, "pending")


def test_a_killed_worker_leaves_no_process(worker, submit):
    with worker() as console:
        for name in ("jobs.hold", "jobs.hold_in_process"):
            submit(name)
            console.wait_for("holding")
        processes = console.processes()

        psutil.Process(submit("jobs.identify").result(timeout=60)[0]).kill()

        assert until(lambda: have_ended(processes))


def test_a_process_that_times_out_is_killed_with_its_children(worker, submit):
    with worker() as console:
        handlers = psutil.Process(submit("jobs.shout", "a").result(timeout=120)[2])
        handle = submit("jobs.hold_in_process", timeout=15)
        last = psutil.Process(int(console.wait_for(r"holding in (\d+)")[1]))
        processes = [handlers, last, *handlers.children(recursive=True)]

        with pytest.raises(TaskFailed, match="time"):
            handle.result(timeout=120)

        assert until(lambda: have_ended(processes))
        assert submit("jobs.shout", "b").result(timeout=120)[0] == "B"


@pytest.mark.parametrize(("wants_selector", "loop"), [("", "Proactor"), ("1", "Selector")])
def test_processes_work_on_the_loop_that_the_application_wants(
    worker, submit, wants_selector, loop
):
    with worker(WANTS_SELECTOR=wants_selector) as console:
        assert loop in submit("jobs.name_loop").result(timeout=120)
        assert submit("jobs.shout", "żółć").result(timeout=120)[:2] == ["ŻÓŁĆ", sys.prefix]
        with pytest.raises(TaskFailed, match="exited with status 7"):
            submit("jobs.crash").result(timeout=120)
        assert console.wait_for("exited with status 7")
        assert "heartbeats" not in console.output


def test_a_process_that_uses_too_much_memory_is_replaced(worker, submit):
    with worker("--process-memory-bytes-max 2000000") as console:
        submit("jobs.shout", "a")

        assert console.wait_for("replacing handler process")


def test_a_dead_worker_is_replaced(worker, submit):
    with worker("--workers 2") as console:
        psutil.Process(submit("jobs.identify").result(timeout=120)[0]).kill()

        console.wait_for("starting it again")
        assert until(lambda: console.output.count("registered as") == 3)


def test_a_handler_that_holds_the_gil_for_longer_than_a_lease_keeps_its_task(worker, submit):
    with worker():
        task = submit("jobs.keep_gil", 20).ended(timeout=120)

    assert (task["status"], task["deliveries"]) == ("completed", 1)


@pytest.mark.parametrize("task", [("jobs.wait",), ("jobs.keep_gil", 1_000)])
def test_a_blocked_or_frozen_worker_is_restarted(worker, submit, task):
    with worker("--restart-when-blocked 1 --drain-seconds 1") as console:
        before, _ = submit("jobs.identify").result(timeout=120)

        submit(*task, timeout=1)

        console.wait_for("starting it again")
        assert submit("jobs.identify").result(timeout=120)[0] != before


def test_a_thread_does_not_keep_a_worker_from_ending(worker, submit):
    with worker() as console:
        submit("jobs.leave_thread").result(timeout=120)

        console.press_ctrl_c()

        assert console.status() == 0


def test_a_changed_file_is_reloaded_after_the_running_task(worker, submit, tmp_path):
    source = tmp_path / "jobs.py"
    with worker("--reload") as console:
        running = submit("jobs.wait")
        console.wait_for("waiting for go")

        source.write_text(source.read_text().replace('"old"', '"new"'))
        console.wait_for(" jobs.py changed")
        until(lambda: "waiting up to" in console.output)
        (tmp_path / "go").touch()

        assert running.ended(timeout=120)["deliveries"] == 1
        assert submit("jobs.identify").result(timeout=120)[1] == "new"


def test_djangos_worker_reloads(tmp_path, queue):
    (tmp_path / "shop").mkdir()
    (tmp_path / "manage.py").write_text(MANAGE)
    (tmp_path / "settings.py").write_text(SETTINGS)
    (tmp_path / "shop/__init__.py").touch()
    (tmp_path / "shop/tasks.py").write_text(DJANGO_TASKS.format("first"))
    line = f"python manage.py quorate_worker --reload --queues {queue}"

    with Console(line, tmp_path, DJANGO_SETTINGS_MODULE="settings") as console:
        console.wait_for("registered as")
        (tmp_path / "shop/tasks.py").write_text(DJANGO_TASKS.format("second"))
        console.wait_for("shop.tasks.second")
        console.wait_for("registered as")
        console.press_ctrl_c()

        assert console.status() == 0


@pytest.mark.usefixtures("worker")
def test_a_worker_in_a_program_drains_at_ctrl_c(submit, queue, tmp_path):
    (tmp_path / "embedded.py").write_text(EMBEDDED)
    with Console(f"python embedded.py {queue}", tmp_path) as console:
        running = submit("jobs.wait")
        console.wait_for("waiting for go")

        console.press_ctrl_c()
        (tmp_path / "go").touch()

        assert (console.status(), running.result(timeout=1)) == (0, "done")


@pytest.mark.parametrize("options", ["", "--workers 2"])
def test_handlers_can_print_in_a_worker_without_a_window(submit, queue, options):
    line = f'"{Path(sys.executable).with_stem("pythonw")}" -m quorate worker jobs --queues {queue}'
    process = psutil.Popen(f"{line} {options}", creationflags=subprocess.DETACHED_PROCESS)
    try:
        for name in ("jobs.say", "jobs.say_in_process"):
            assert submit(name, "zażółć").result(timeout=PATIENCE_SECONDS) == "said"
    finally:
        process.kill()
