"""`quorate worker --exec` runs real scripts, on a real node."""

import os
import shutil
import signal
import sys
from pathlib import Path

import pytest

from quorate import Client, Submission, TaskFailed
from quorate.cluster.errors import ConfigurationError
from quorate.worker.processes.programs import programs_of
from tests.conftest import CommandLine
from tests.waiting import until, wait_until
from tests.worker.hosts import END_SECONDS, running_host, until_ended

# The data is a script, so that one worker serves all tests. Users must never write that.
RUN_DATA = 'import json, os; os.execlp("sh", "sh", "-c", json.loads(input()))'
PROGRAMS = ("--exec", "cat=cat", "--exec", f"sh={sys.executable} -ISc '{RUN_DATA}'")
# It has a subprocess that ignores SIGTERM, in another process group.
STUBBORN = (
    "trap 'echo $$ > cleaned-{0}; exit' TERM; echo $$ > command-{0}; "
    "bash -mc '(trap \"\" TERM; echo $BASHPID > {0}; exec sleep 600) & wait' & wait"
)
slow, integration = pytest.mark.slow, pytest.mark.integration


def start(host, *options, has_module=False):
    if not has_module and "unruly" in host.command:
        host.command.remove("unruly")
    return host.start(*PROGRAMS, *options)


@pytest.fixture(scope="module")
def shared(tmp_path_factory, command_server):
    with running_host(CommandLine(tmp_path_factory.mktemp("host"), command_server)) as host:
        start(host, "--keep-logs")
        yield host


def failure_of(host, script, **options):
    with pytest.raises(TaskFailed) as failed:
        host.run("sh", script, **{"max_attempts": 1} | options)
    return failed.value.task


@slow
@pytest.mark.parametrize(
    "data",
    [
        None,
        {},
        {"data": 1},
        ['it\'s "quoted"', "$(touch injected) `touch injected`; \\", "two\nlines\r\n\0", "é😀"],
        b"\xff",
        pytest.param("x" * 2_000_000, id="large"),
    ],
)
def test_data_arrives_unchanged(shared, data):
    assert shared.run("cat", data) == data
    assert not (shared.directory / "injected").exists()


@slow
@pytest.mark.parametrize(
    ("script", "result"),
    [
        ("echo '{\"rows\": 7}'", {"rows": 7}),
        ("echo two; echo lines", "two\nlines"),
        ("echo 007", "007"),
        ("echo 123456789012345678901234567890", "123456789012345678901234567890"),
        (r"printf '\377\n'", b"\xff\n"),
        ("echo only a log >&2", None),
        ("echo by its name > /dev/stdout", "by its name"),
        ("(while kill -0 $$; do :; done 2> /dev/null; echo late) &", "late"),
    ],
)
def test_the_standard_output_is_the_result(shared, script, result):
    assert shared.run("sh", script) == result


@slow
def test_a_failed_attempt_is_retried_with_the_task_in_its_variables(shared):
    script = 'test $QUORATE_TASK_ATTEMPT = 2 && echo "$QUORATE_TASK_TYPE $QUORATE_TASK_ID"'

    handle = shared.client.submit("sh", script, backoff={"initial": 0})

    assert handle.result(END_SECONDS) == f"sh {handle.id}"


@slow
def test_the_standard_error_is_the_log_and_its_end_the_error(shared):
    task = failure_of(shared, "seq 2000 >&2; echo 'no such %s file' >&2; exit 3")

    assert task["error"].startswith(f"{sys.executable} exited with status 3: no such %s file\n\n")
    assert task["error"].endswith("\n1999\n2000\nno such %s file")
    assert len(task["error"]) < 2_200
    lines = shared.client.call("task_logs", {"id": task["id"]})["lines"]
    assert [line["message"] for line in lines[-2:]] == ["2000", "no such %s file"]


@slow
@pytest.mark.parametrize(
    "trace",
    [
        pytest.param("Stack trace:\n#0 {main}\n  thrown in /e.php on line 1", id="php"),
        pytest.param("\tfrom e.rb:3:in main", id="ruby"),
        pytest.param("    at main (/e.js:1:7)\n\nNode.js v20.1.0", id="node"),
    ],
)
def test_an_error_begins_with_the_exception_and_not_with_its_stack_trace(shared, trace):
    task = failure_of(shared, f"echo 'starting\nError: db down\n{trace}' >&2; exit 1")

    assert task["error"].splitlines()[0].endswith("exited with status 1: Error: db down")
    assert task["error"].endswith(trace)


@slow
@pytest.mark.parametrize(
    ("script", "attempts", "ending"),
    [
        ("echo no such month >&2; exit 65", 1, "exited with status 65: no such month"),
        ("echo Fatal error; exit 255", 2, "exited with status 255: Fatal error"),
        ("kill -KILL $$", 2, "was killed by SIGKILL"),
        ("yes", 1, "exceeds the limit of a result, which is 67,108,864 bytes"),
    ],
)
def test_the_exit_status_decides_on_a_retry(shared, script, attempts, ending):
    task = failure_of(shared, script, max_attempts=2, backoff={"initial": 0})

    assert task["error"].endswith(ending)
    assert (task["attempts"], task["exceptions"]) == (attempts, [])


@pytest.mark.parametrize(
    "end",
    [
        pytest.param("cancel", marks=slow),
        *(pytest.param(each, marks=integration) for each in ("timeout", "lost", "dependent")),
    ],
)
def test_a_stop_ends_the_command_and_its_descendants(shared, end):
    options = {"timeout": 2} if end == "timeout" else {}
    if end == "dependent":  # Its lease has steps, as that of a workflow does.
        options["depends_on"] = [shared.client.submit("cat").id]
    handle = shared.client.submit("sh", STUBBORN.format(end), max_attempts=1, **options)
    command, descendant = shared.pid_in(f"command-{end}"), shared.pid_in(end)

    if end != "timeout":
        handle.cancel(force=end == "lost")

    assert handle.ended(END_SECONDS)["status"] == ("failed" if end == "timeout" else "cancelled")
    until_ended(command, descendant)
    assert shared.pid_in(f"cleaned-{end}") == command


@integration
def test_a_failed_command_leaves_no_process_behind(shared):
    failure_of(shared, "sleep 600 & echo $! > left; exit 1")

    until_ended(shared.pid_in("left"))


@integration
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
def test_no_command_outlives_its_worker_and_the_task_loses_no_attempt(host, number):
    worker = start(host, "--drain-seconds", "0")
    handle = host.client.submit("sh", STUBBORN.format("left"), max_attempts=1)
    command, descendant = host.pid_in("command-left"), host.pid_in("left")

    worker.send_signal(number)

    until_ended(worker.pid, command, descendant)
    until(lambda: handle.status() == "pending")


@integration
def test_a_drain_lets_a_command_finish_which_the_terminal_does_not_interrupt(host):
    worker = start(host)
    os.mkfifo(host.directory / "pipe")
    handle = host.client.submit("sh", "cat pipe")
    with host.open() as pipe:
        os.killpg(worker.pid, signal.SIGINT)
        until(lambda: "waiting up to" in host.log)
        pipe.write("done")

    assert (handle.result(END_SECONDS), worker.wait(END_SECONDS)) == ("done", 0)


@pytest.mark.parametrize(
    "has_module", [pytest.param(False, marks=integration), pytest.param(True, marks=slow)]
)
def test_the_stored_options_of_its_type_stay(host, has_module):
    stored = {"cat": {"queue": "reports"}, "plain": {"queue": "outdated"}}
    host.client.call("set_type_options", {"options": stored})
    start(host, "--queues", "reports", has_module=has_module)
    (worker,) = host.workers(1)

    assert host.client.submit("cat", 7).ended(END_SECONDS)["queue"] == "reports"
    assert (worker["types"] == ["cat", "sh"]) != has_module
    queue = host.client.task(host.client.submit("plain").id)["queue"]
    assert queue == ("default" if has_module else "outdated")


@integration
def test_a_command_that_has_vanished_since_the_start_uses_no_attempt(host):
    program = shutil.copy(shutil.which("cat"), host.directory)
    start(host, "--exec", "gone=./cat")
    host.workers(1)
    Path(program).unlink()

    handle = host.client.submit("gone")

    error = until(lambda: host.client.task(handle.id)["error"])
    assert "cannot start ./cat: No such file or directory" in error
    assert host.client.task(handle.id)["attempts"] == 0


@integration
@pytest.mark.skipif(not shutil.which("php"), reason="PHP is missing")
def test_a_script_without_threads_runs_once_for_longer_than_its_lease(host):
    script = "file_put_contents('runs', 'x', FILE_APPEND); sleep(10); echo 7;"
    start(host, "--exec", f'long=php -r "{script}"')

    assert host.run("long", max_attempts=1) == 7
    assert (host.directory / "runs").read_text() == "x"


@pytest.mark.faults
@pytest.mark.parametrize("prefetching", ["on", "off"])
async def test_500_tasks_complete_through_a_killed_worker_and_a_killed_leader(
    start_cluster, command_line, prefetching
):
    cluster = await start_cluster(nodes=3, workers=0, lease_seconds=3)
    script = command_line.directory / "twice.sh"
    script.write_text('read -r n; sleep 0.05; echo "$FATE:$n" >> runs; echo $((2 * n))')
    arguments = ("worker", "--url", ",".join(cluster.urls), "--exec", "twice=sh twice.sh")
    arguments += ("--lease-ahead", prefetching)
    log = command_line.directory / "runs"

    async def have_run(count):
        await wait_until(lambda: log.exists() and len(log.read_text().split()) >= count)

    with (
        command_line.running(*arguments, FATE="killed") as first,
        command_line.running(*arguments, FATE="survives"),
    ):
        async with Client(cluster.urls) as client:
            handles = await client.submit_many([Submission("twice", n) for n in range(500)])
            await have_run(100)
            first.kill()
            await have_run(200)
            await cluster.kill(await cluster.wait_ready())
            results = [await handle.result(END_SECONDS) for handle in handles]

    assert results == [2 * number for number in range(500)]
    runs = log.read_text().split()
    # No worker ran a task twice. So only the worker's death repeated any, and the leader's did not.
    assert sorted(runs) == sorted(set(runs))
    if prefetching == "off":
        assert len(runs) <= 500 + 4  # The slots of the killed worker.


@pytest.mark.parametrize(
    ("entry", "reason"),
    [
        ("backup.sh", "must be TYPE=COMMAND"),
        ("backup=", "must be TYPE=COMMAND"),
        ("=cat", "the type must have 1 to 255 characters, has 0"),
        ("a=no-such-command x", "the command 'no-such-command' was not found"),
        ("a=''", "the command '' was not found"),
        ("a=backup.sh", "the command 'backup.sh' is not on the PATH: write ./backup.sh"),
        ("a=./backup.sh", "./backup.sh is not executable: run chmod +x"),
        ("a=./bare.sh", "the first line of ./bare.sh must name an interpreter"),
        ("a=./windows.sh", "./windows.sh has the line endings of Windows"),
        ("a=echo 'open", "No closing quotation"),
        ("a=sort | wc", "'|' needs a shell"),
        ("a=cat 2>&1", "'2>&1' needs a shell"),
        ("cat=sort", "the type 'cat' has another command already"),
    ],
)
def test_a_wrong_entry_is_named_with_the_reason(entry, reason, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "backup.sh").touch()
    for name, content in {"bare.sh": b"echo 1\n", "windows.sh": b"#!/bin/sh\r\n"}.items():
        (tmp_path / name).write_bytes(content)
        (tmp_path / name).chmod(0o755)

    with pytest.raises(ConfigurationError) as raised:
        programs_of(["cat=cat", entry])

    assert str(raised.value).startswith(f"--exec {entry!r}: {reason}")


def test_quoted_operators_are_arguments():
    assert programs_of(["""a = sh -c 'sort | wc' "a > b" \\; x=1&y=2"""]).keys() == {"a"}


@slow
@pytest.mark.parametrize(
    ("arguments", "variables", "reason"),
    [
        (["--workers", "2", "--exec", "a=no-such-command"], {}, "was not found"),
        (["--check"], {"QUORATE_EXEC": "a=echo one two\nb=no-such-command\n"}, "was not found"),
        (["--exec", "a=sh", "report.sh"], {}, "with the quotes"),
        (["--check", "quorate.worker.builtin_tasks", "--exec", "echo=cat"], {}, "'echo'"),
    ],
)
def test_a_mistake_stops_the_worker_at_its_start(command_line, arguments, variables, reason):
    done = command_line.run("worker", *arguments, **variables)

    assert done.returncode != 0
    assert done.stderr.count(reason) == 1
