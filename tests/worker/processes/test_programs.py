"""`quorate worker --exec` runs real scripts, on a real node."""

import asyncio
import json
import os
import random
import shutil
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from quorate import Client, Context, RequestRefused, Submission, TaskFailed, task
from quorate.base.errors import ConfigurationError
from quorate.base.system import shells
from quorate.worker.processes.programs import programs_of
from tests.conftest import CommandLine
from tests.processes import children_of, is_running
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
slow, integration = pytest.mark.slow, pytest.mark.long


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


def log_of(host, task_id):
    return [line["message"] for line in host.client.call("task_logs", {"id": task_id})["lines"]]


@slow
def test_a_script_finds_the_cluster_of_its_worker(shared):
    assert shared.run("sh", "echo $QUORATE_URL") == shared.url


@slow
def test_the_standard_error_is_the_log_and_its_two_ends_are_the_error(shared):
    task = failure_of(shared, "seq 5000 >&2; printf 'no such %%s file' >&2; exit 3")

    lines = [*map(str, range(1, 5001)), "no such %s file"]
    head, tail = task["error"].split("\n…\n")
    assert head.startswith(f"{sys.executable} exited with status 3\n\n1\n2\n")
    assert tail.split("\n") == lines[-len(tail.split("\n")) :]
    assert len(task["error"]) < 8_200
    log = log_of(shared, task["id"])
    assert "\n".join(log).split("\n") == lines
    assert log[:100] == lines[:100]
    assert len(log) < 1_000


@slow
@pytest.mark.parametrize(
    "script",
    [
        pytest.param(
            """node -e 'throw Object.assign(new Error("db" + " down"), {code: 7})'""",
            marks=pytest.mark.skipif(not shutil.which("node"), reason="Node.js is missing"),
            id="node",
        ),
        pytest.param(
            r"{ echo Error: db down; seq -f '\tat A.b(A.java:%g)' 1024; } >&2; exit 1", id="java"
        ),
    ],
)
def test_an_error_has_its_message_whatever_follows_it(shared, script):
    assert "Error: db down" in failure_of(shared, script)["error"]


@slow
def test_a_long_line_is_logged_in_whole_characters(shared):
    handle = shared.client.submit("sh", f"echo x{'€' * 15_000} >&2")
    handle.result(END_SECONDS)

    assert "".join(log_of(shared, handle.id)) == "x" + "€" * 15_000


@slow
def test_a_program_finishes_although_its_output_is_too_large(shared):
    handle = shared.client.submit("sh", "head -c 70000000 /dev/zero && touch finished")

    assert handle.ended(END_SECONDS)["status"] == "completed"
    assert (shared.directory / "finished").exists()
    for read in (handle.result, lambda: shared.client.result(handle.id)):
        with pytest.raises(RequestRefused, match="limit of a result, which is 67,108,864 bytes"):
            read()


@slow
@pytest.mark.parametrize(
    ("output", "reason"),
    [('{"id": 123456789012345678901234567890}', "64 bits"), ("[NaN]", "NaN")],
)
def test_json_that_cannot_be_stored_does_not_pass_as_text(shared, output, reason):
    handle = shared.client.submit("sh", f"echo '{output}'")

    with pytest.raises(RequestRefused, match=reason):
        handle.result(END_SECONDS)
    assert handle.task()["result"]["output"] == output


@slow
def test_a_workflow_gets_an_error_for_a_result_that_was_not_stored(quorate_cluster):
    @task("flow")
    async def flow(context: Context):
        try:
            return await context.step("script", Submission("nan"))
        except ValueError as error:
            return f"raised: {error}"

    quorate_cluster.serve(flow, *programs_of(["nan=echo '[NaN]'"], "").values())

    assert flow.submit().result(END_SECONDS).startswith("raised: step 'script#1' has completed")


@slow
def test_a_large_result_arrives_whole_but_for_the_secrets_of_the_worker(host):
    own = "a-token-of-the-worker-that-is-long-enough"
    rows = [{"id": number, "note": "é" * 50} for number in range(12_000)]
    (host.directory / "rows").write_text(json.dumps({"rows": rows, "token": own}))
    host.command.remove("unruly")
    host.start("--exec", "rows=cat rows", QUORATE_TOKEN=own)

    assert host.run("rows") == {"rows": rows, "token": "*" * len(own)}


@integration
def test_output_is_progress(shared):
    handle = shared.client.submit("sh", "while echo . >&2; do sleep 0.2; done")

    progress = until(lambda: handle.task()["progress"])

    handle.cancel()
    assert progress["output_bytes"] > 0


@slow
@pytest.mark.parametrize(
    ("script", "attempts", "ending"),
    [
        ("echo no such month >&2; exit 65", 1, "exited with status 65: no such month"),
        ("echo Fatal error; exit 255", 2, "exited with status 255: Fatal error"),
        ("kill -KILL $$", 2, "was killed by SIGKILL"),
        ("head -c 70000000 /dev/zero; echo full >&2; exit 3", 2, "exited with status 3: full"),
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


# It needs time to clean up, and a shell that starts it dies of SIGTERM at once.
CAREFUL = """
trap 'sleep 0.1; echo cleaning >&2; touch cleaned-$QUORATE_TASK_ID; exit 0' TERM
echo $$ > started-$QUORATE_TASK_ID
sleep 600 & wait
"""


def processes_in(directory):
    """The processes of tasks that run in this directory."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            is_here = (process / "cwd").readlink() == directory
            if is_here and b"QUORATE_TASK_ID" in (process / "environ").read_bytes():
                found.append(int(process.name))
    return found


@slow
def test_a_program_behind_a_shell_may_clean_up(shared):
    (shared.directory / "careful.sh").write_text(CAREFUL)
    handle = shared.client.submit("sh", "sh careful.sh; echo more")
    shared.pid_in(f"started-{handle.id}")

    handle.cancel()

    assert handle.ended(END_SECONDS)["status"] == "cancelled"
    assert (shared.directory / f"cleaned-{handle.id}").exists()
    assert "cleaning" in log_of(shared, handle.id)


@slow
@pytest.mark.parametrize("turns", [1, 2, 3])
async def test_a_cancel_at_the_start_leaves_no_process(turns, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    program = programs_of(["a=sh -c 'sleep 20; true'"], "")["a"]
    running = asyncio.create_task(program(Context(), None))
    for _ in range(turns):
        await asyncio.sleep(0)

    running.cancel()

    await asyncio.wait([running])
    await wait_until(lambda: not processes_in(tmp_path), timeout_seconds=5)
    assert running.cancelled()


@pytest.mark.faults
async def test_scripts_that_are_cancelled_at_random_moments_clean_up_and_end(host):
    (host.directory / "careful.sh").write_text(CAREFUL)
    commands = ("--exec", "plain=sh careful.sh", "--exec", "behind=sh -c 'sh careful.sh; true'")
    start(host, "--slots", "8", *commands)
    host.workers(1)
    rng, ids = random.Random(1), []

    async def cancel_some(client):
        for _ in range(30):
            handle = await client.submit(rng.choice(("plain", "behind")))
            await asyncio.sleep(rng.choice((0, 0.005, 0.05)) * rng.random())
            await handle.cancel()
            assert (await handle.ended(END_SECONDS))["status"] == "cancelled"
            ids.append(handle.id)

    async with Client(host.url) as client:
        await asyncio.gather(*(cancel_some(client) for _ in range(4)))

    started, cleaned = (
        {each for each in ids if (host.directory / f"{what}-{each}").exists()}
        for what in ("started", "cleaned")
    )
    assert processes_in(host.directory) == []
    assert started
    assert started <= cleaned


@integration
def test_a_timeout_that_only_a_background_process_causes_is_final(shared):
    task = failure_of(shared, "sleep 600 & echo $! > background", timeout=2, max_attempts=4)

    assert task["attempts"] == 1
    assert "`wait`" in task["error"]
    assert "`setsid`" in task["error"]
    until_ended(shared.pid_in("background"))


@slow
def test_a_detached_process_neither_holds_the_task_nor_dies_of_its_output(shared):
    os.mkfifo(shared.directory / "go")
    daemon = "echo $$ > daemon; cat go; echo late >&2; echo $$ > alive; exec sleep 600"

    assert shared.run("sh", f"setsid sh -c '{daemon}' & echo done") == "done"

    (shared.directory / "go").write_text("late")
    assert is_running(shared.pid_in("alive"))


@integration
@pytest.mark.parametrize(("status", "order"), [(0, -1), (1, 1), (65, -1)])
def test_a_program_that_the_stop_signal_reaches_is_interrupted(host, status, order):
    worker = start(host)
    script = f"trap 'exit {status}' TERM; echo $$ > command; sleep 600 & wait"
    handle = host.client.submit("sh", script)
    command = host.pid_in("command")
    until(lambda: children_of(command))
    processes = [worker.pid]
    for pid in processes:
        processes += children_of(pid)

    # No worker could know of a stop if it saw the program's end before any other process has got
    # the signal. So it is frozen meanwhile, in case this loop loses its processor.
    worker.send_signal(signal.SIGSTOP)
    for pid in processes[::order]:
        if pid == worker.pid:
            worker.send_signal(signal.SIGCONT)
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)

    assert worker.wait(END_SECONDS) == 0
    assert (handle.status(), handle.task()["attempts"]) == ("pending", 0)


@integration
def test_a_failed_command_leaves_no_process_behind(shared):
    failure_of(shared, "sleep 600 & echo $! > left; exit 1")

    until_ended(shared.pid_in("left"))


@integration
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
def test_no_command_outlives_its_worker_and_the_task_loses_no_attempt(host, number):
    worker = start(host, "--drain-seconds", "0")
    handle = host.client.submit("sh", STUBBORN.format("left"))
    command, descendant = host.pid_in("command-left"), host.pid_in("left")

    worker.send_signal(number)

    until_ended(worker.pid, command, descendant)
    until(lambda: handle.status() == "pending")
    assert handle.task()["attempts"] == 0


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
async def test_tasks_complete_through_a_killed_worker_and_a_killed_leader(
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
            handles = await client.submit_many([Submission("twice", n) for n in range(200)])
            await have_run(40)
            first.kill()
            await have_run(80)
            await cluster.kill(await cluster.wait_ready())
            results = [await handle.result(END_SECONDS) for handle in handles]

    assert results == [2 * number for number in range(200)]
    runs = log.read_text().split()
    # No worker ran a task twice. So only the worker's death repeated any, and the leader's did not.
    assert sorted(runs) == sorted(set(runs))
    if prefetching == "off":
        assert len(runs) <= 200 + 4  # The slots of the killed worker.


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
        ("a=cat 2>&1", "'>&' needs a shell"),
        ("a=echo one; echo two", "';' needs a shell"),
        ("a=echo one>out.txt", "'>' needs a shell"),
        ("a=cat $HOME/x", "'$' needs a shell"),
        (r'a=sh -c "echo \$QUORATE_TASK_ID"', "remove the backslash before '$'"),
        ("a=./lost.sh", "the interpreter '/no/such/sh' in the first line of ./lost.sh was not"),
        ("a=./env.sh", "the interpreter 'no-such-sh' in the first line of ./env.sh was not"),
        ("cat=sort", "the type 'cat' has another command already"),
    ],
)
def test_a_wrong_entry_is_named_with_the_reason(entry, reason, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "backup.sh").touch()
    scripts = {"bare.sh": b"echo 1\n", "windows.sh": b"#!/bin/sh\r\n"}
    scripts |= {"lost.sh": b"#!/no/such/sh\n", "env.sh": b"#!/usr/bin/env -S no-such-sh -e\n"}
    for name, content in scripts.items():
        (tmp_path / name).write_bytes(content)
        (tmp_path / name).chmod(0o755)

    with pytest.raises(ConfigurationError) as raised:
        programs_of(["cat=cat", entry], "")

    assert str(raised.value).startswith(f"--exec {entry!r}: {reason}")


def test_quoted_operators_are_arguments():
    assert programs_of(["""a = sh -c 'sort | wc' "a > $b" \\; 'x=1&y=2'"""], "").keys() == {"a"}


def test_an_accepted_command_has_the_words_that_a_shell_gives_it(tmp_path):
    rng, accepted = random.Random(1), {}
    for _ in range(3_000):
        line = "".join(rng.choices("aa  \\\\''\"\";>#~*?(=\n\t", k=rng.randint(1, 8)))
        with suppress(ValueError):
            accepted[line] = shells.split(f"x {line}")
    (tmp_path / "a").touch()
    script = "".join(f"printf '%s|' x {line}\nprintf @\n" for line in accepted)

    printed = subprocess.check_output(["sh", "-c", script], cwd=tmp_path, text=True)

    assert len(accepted) > 200
    words = [each.split("|")[:-1] for each in printed.split("@")[:-1]]
    assert dict(zip(accepted, words, strict=True)) == accepted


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
