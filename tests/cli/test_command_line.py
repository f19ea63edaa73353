"""The command line as users see it: output and exit statuses."""

from __future__ import annotations

import json
import os
import re
import shlex
import socket
import subprocess
import sys
import textwrap
from importlib.metadata import version
from pathlib import Path

import pytest

import quorate
from quorate.cli import commands
from tests.conftest import CommandLine

pytestmark = pytest.mark.slow

MEMBERS = "node1=127.0.0.1:{raft}"


def node_options(*, http: int, raft: int, data: Path) -> list[str]:
    return [
        *("node", "--id", "node1", "--cluster", MEMBERS.format(raft=raft)),
        *("--http", f"127.0.0.1:{http}", "--data", str(data)),
    ]


@pytest.mark.parametrize(
    ("option", "line"),
    [
        ("--version", f"^quorate {re.escape(version('quorate'))}$"),
        ("--help", "^  chaos +Run fault-injection tests$"),
    ],
)
def test_the_version_and_the_help_load_no_command(option: str, line: str) -> None:
    command = [sys.executable, "-X", "importtime", "-m", "quorate", option]
    done = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60)
    loaded = {line.rpartition("|")[2].strip() for line in done.stderr.splitlines()}

    assert "click" in loaded
    assert not loaded & {
        "quorate.chaos.lab.cluster",
        "quorate.client.client",
        "rich",
        "aiohttp",
    }
    assert re.search(line, done.stdout, re.MULTILINE)


def test_a_command_interrupted_while_it_is_loaded_ends_with_130(
    command_line: CommandLine, tmp_path: Path
) -> None:
    (tmp_path / "path").mkdir()
    (tmp_path / "path" / "click.py").write_text("raise KeyboardInterrupt")
    done = command_line.run_fresh("--version", PYTHONPATH=str(tmp_path / "path"))

    assert (done.returncode, done.stderr) == (130, "")


@pytest.mark.long
@pytest.mark.parametrize(
    "arguments",
    [
        ("--help",),
        ("tasks",),
        ("cluster", "--json"),
        ("events", "--from-start"),
        ("monitor", "--from-start"),
    ],
)
def test_a_reader_that_has_seen_enough_is_no_failure(
    command_line: CommandLine, small_cluster: list[str], arguments: tuple[str, ...]
) -> None:
    read_end, write_end = os.pipe()
    os.close(read_end)
    done = subprocess.run(
        command_line.command(*arguments),
        env=command_line.environment | {"QUORATE_URL": small_cluster[0]},
        stdout=write_end,
        stderr=subprocess.PIPE,
        check=False,
        timeout=60,
    )
    os.close(write_end)

    assert (done.returncode, done.stderr) == (0, b"")


PRINTING = """
from quorate import task
@task(queue="printing", max_attempts=1)
def on_thread(): print("said", flush=True)
@task(queue="printing", max_attempts=1, process=True)
def in_process(): on_thread()
"""


@pytest.mark.long
@pytest.mark.parametrize("output", [">&-", "<&- >&- 2>&-"])
def test_handlers_can_print_in_a_worker_without_output(command_line, small_cluster, output):
    (command_line.directory / "printing.py").write_text(PRINTING)
    worker = shlex.join(command_line.command("worker", "printing", "--url", small_cluster[0]))
    place = {"cwd": command_line.directory, "env": command_line.environment}

    with (
        quorate.BlockingClient(small_cluster) as client,
        subprocess.Popen(["sh", "-c", f"exec {worker} {output}"], **place) as process,
    ):
        try:
            for name in ("printing.on_thread", "printing.in_process"):
                assert client.submit(name, queue="printing").result(timeout=120) is None
        finally:
            process.terminate()


@pytest.mark.long
@pytest.mark.parametrize(
    ("output", "why"), [(">/dev/full", "No space left on device"), (">&-", "Bad file descriptor")]
)
@pytest.mark.parametrize("arguments", ["--help", "tasks", "cluster --json"])
def test_output_that_cannot_be_written_is_one_sentence_and_1(
    command_line: CommandLine, small_cluster: list[str], arguments: str, output: str, why: str
) -> None:
    done = subprocess.run(
        ["sh", "-c", f"{shlex.join(command_line.command())} {arguments} {output}"],
        env=command_line.environment | {"QUORATE_URL": small_cluster[0]},
        stderr=subprocess.PIPE,
        text=True,
        check=False,
        timeout=60,
    )

    assert done.returncode == 1
    assert done.stderr == f"quorate: cannot write the output: {why}\n"


@pytest.mark.parametrize(
    "arguments",
    [
        ("nonsense",),
        ("submit",),
        ("up", "--nodes", "none"),
        ("up", "--exit"),
        ("submit", "process", "Hello World"),
        ("submit", "process", r'"\ud800"'),
        ("submit", "process", "1" * 30),
        ("submit", "process", "[" * 5_000 + "]" * 5_000),
        # Python decodes an invalid UTF-8 byte in an argument to a surrogate like this one.
        ("submit", "process", '"\udcff"'),
        ("submit", "process", '{"a": 1, "a": 2}'),
        ("submit", "process", "NaN"),
        ("submit", "process", "1e400"),
        ("tasks", "--url", "ftp://127.0.0.1"),
        ("tasks", "--url", "http://127.0.0.1:99999"),
        ("events", "--url", "http://"),
        ("worker", "--url", "http://"),
        ("worker", "no_such_module"),
        ("worker", "./no_such_module.py"),
        ("worker", ""),
        ("node", "--id", "a", "--cluster", "b=127.0.0.1:1", "--data", "d"),
        ("node", "--id", "a", "--cluster", "a=0.0.0.0:1", "--data", "d"),
    ],
)
def test_misuse_ends_with_2_and_without_a_traceback(
    command_line: CommandLine, arguments: tuple[str, ...]
) -> None:
    done = command_line.run(*arguments)

    assert done.returncode == 2
    assert done.stderr
    assert "Traceback" not in done.stderr
    assert len(done.stderr) < 1_000


def test_a_text_that_is_no_json_is_answered_with_how_to_write_it(
    command_line: CommandLine,
) -> None:
    done = command_line.run("submit", "process", "Hello World")

    assert """'"Hello World"'""" in done.stderr


@pytest.mark.parametrize("taken", ["http", "raft"])
def test_a_taken_port_is_one_clear_sentence(
    command_line: CommandLine, tmp_path: Path, taken: str, free_port: int
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as squatter:
        port = squatter.getsockname()[1]
        ports = {"http": free_port, "raft": free_port + 1} | {taken: port}
        done = command_line.run(*node_options(**ports, data=tmp_path / "data"))

    assert done.returncode == 1
    assert "Traceback" not in done.stderr
    assert done.stderr.splitlines()[-1].startswith(
        f"quorate: 127.0.0.1:{port} is in use by another program: choose another address with --"
    )


@pytest.mark.long
def test_a_node_in_cluster_that_is_no_member_is_reported(
    command_line: CommandLine, free_port: int, tmp_path: Path
) -> None:
    options = node_options(http=free_port, raft=free_port + 1, data=tmp_path / "data")
    with command_line.running(*options) as process:
        assert process.stdout is not None
        next(line for line in process.stdout if "leads term" in line)
    members = options.index("--cluster") + 1
    options[members] += f",node2=127.0.0.1:{free_port + 2}"

    with command_line.running(*options) as process:
        assert process.stdout is not None
        told = next(line for line in process.stdout if "--cluster" in line)

    assert f"`quorate cluster add node2 127.0.0.1:{free_port + 2}`" in told


def test_a_data_directory_that_cannot_be_used_is_one_sentence(command_line: CommandLine) -> None:
    done = command_line.run("up", "--data", "/dev/null/quorate")

    assert done.returncode == 2
    assert done.stderr == "quorate: --data /dev/null/quorate cannot be used: Not a directory\n"


@pytest.mark.parametrize(
    ("module", "message"),
    [("no_such_module", "there is no module 'no_such_module'"), ("idle", "has no @task handler")],
)
def test_a_wrong_app_is_reported_before_any_node_starts(
    command_line: CommandLine, tmp_path: Path, module: str, message: str
) -> None:
    (tmp_path / "idle.py").touch()

    done = command_line.run("up", "--app", module, "--data", "data")

    assert (done.returncode, done.stdout) == (2, "")
    assert message in done.stderr
    assert not (tmp_path / "data").exists()


@pytest.mark.parametrize("is_noted", [True, False])
def test_data_of_another_number_of_nodes_is_refused_at_once(
    command_line: CommandLine, tmp_path: Path, *, is_noted: bool
) -> None:
    (tmp_path / "node3").mkdir()
    if is_noted:
        (tmp_path / "up.json").write_text('{"nodes": 3}')
    done = command_line.run("up", "--nodes", "5", "--data", str(tmp_path))

    assert done.returncode == 2
    assert "has a cluster of 3 nodes, not 5: use --nodes 3" in done.stderr


def test_an_open_bind_without_a_secret_says_how_to_mend_it(
    command_line: CommandLine, tmp_path: Path
) -> None:
    options = node_options(http=5999, raft=7999, data=tmp_path / "data")
    done = command_line.run(*options, "--raft-bind", "0.0.0.0:7999")

    assert done.returncode == 2
    assert "openssl rand -hex 32" in done.stderr


def test_a_package_named_as_one_of_our_folders_is_nothing_to_us(
    command_line: CommandLine, tmp_path: Path
) -> None:
    (tmp_path / "path" / "cluster").mkdir(parents=True)
    (tmp_path / "path" / "cluster" / "__init__.py").write_text("raise RuntimeError('imported')")

    assert command_line.run_fresh("--version", PYTHONPATH=str(tmp_path / "path")).returncode == 0


@pytest.mark.long
@pytest.mark.parametrize("name", ["node.py", "cluster.py", "gateway.py", "json.py"])
def test_a_file_in_the_working_directory_shadows_nothing_of_ours(
    command_line: CommandLine, tmp_path: Path, name: str
) -> None:
    (tmp_path / name).write_text("raise RuntimeError('shadowed')")

    assert command_line.run_fresh("--version").returncode == 0


def test_python_m_quorate_puts_the_working_directory_last_as_well(tmp_path: Path) -> None:
    (tmp_path / "click.py").write_text("raise RuntimeError('shadowed')")
    done = subprocess.run(
        [sys.executable, "-m", "quorate", "--version"], cwd=tmp_path, check=False, timeout=60
    )

    assert done.returncode == 0


def test_no_cluster_is_one_sentence_and_1(command_line: CommandLine) -> None:
    done = command_line.run("cluster", "--url", "http://127.0.0.1:1", "--patience", "0")

    assert done.returncode == 1
    assert "Traceback" not in done.stderr
    assert len(done.stderr.splitlines()) == 1


def test_submit_prints_the_id(command_line: CommandLine, small_cluster: list[str]) -> None:
    done = command_line.run("submit", "echo", "1", "--url", small_cluster[0])

    assert done.returncode == 0
    assert len(done.stdout.strip()) == 36


def test_submit_and_wait_prints_the_result(
    command_line: CommandLine, small_cluster: list[str]
) -> None:
    done = command_line.run("submit", "echo", '{"a": [1]}', "--wait", "--url", small_cluster[0])

    assert (done.returncode, done.stdout) == (0, '{"a": [1]}\n')


@pytest.mark.long
def test_a_terminal_that_is_not_in_utf_8_gets_escapes(
    command_line: CommandLine, small_cluster: list[str]
) -> None:
    options = ("--url", small_cluster[0])
    done = command_line.run_fresh(
        "submit", "echo", '"é → 🙂"', "--wait", *options, PYTHONIOENCODING="latin-1"
    )
    task_type = command_line.run("submit", "a→b", *options).stdout.strip()
    shown = command_line.run_fresh("task", task_type, *options, PYTHONIOENCODING="latin-1")

    assert json.loads(done.stdout) == "é → 🙂"
    assert r"a\u2192b" in shown.stdout


def test_a_waited_for_task_that_fails_is_1(
    command_line: CommandLine, small_cluster: list[str]
) -> None:
    options = ("--max-attempts", "1", "--wait", "--url", small_cluster[0])
    done = command_line.run("submit", "fail", '"no luck"', *options)

    assert done.returncode == 1
    assert "failed: RuntimeError: no luck" in done.stderr


@pytest.mark.parametrize(
    ("command", "option", "value"),
    [
        ("submit echo", "priority", "11"),
        ("submit echo", "id", "abc"),
        ("tasks", "status", "bogus"),
        ("worker", "queues", ""),
        ("worker", "queues", "bad name/"),
        ("worker", "name", "n" * 300),
    ],
)
def test_what_a_node_calls_wrong_is_misuse_and_named(
    command_line: CommandLine, small_cluster: list[str], command: str, option: str, value: str
) -> None:
    done = command_line.run(*command.split(), f"--{option}", value, "--url", small_cluster[0])

    assert done.returncode == 2
    assert done.stderr.splitlines()[-1].startswith(f"quorate: {option}")
    assert "Traceback" not in done.stderr


def test_an_argument_that_is_no_utf_8_is_misuse(
    command_line: CommandLine, small_cluster: list[str]
) -> None:
    done = command_line.run("submit", "\udcff", "--url", small_cluster[0])

    assert done.returncode == 2
    assert done.stderr == "quorate: an argument is not UTF-8: '\\udcff'\n"


def test_every_option_has_its_variable(command_line: CommandLine, small_cluster: list[str]) -> None:
    done = command_line.run("submit", "echo", "7", QUORATE_URL=small_cluster[0], QUORATE_WAIT="1")

    assert (done.returncode, done.stdout) == (0, "7\n")


def test_a_task_is_shown_by_its_id(command_line: CommandLine, small_cluster: list[str]) -> None:
    url = ("--url", small_cluster[0])
    task_id = command_line.run("submit", "calculate", "21", *url).stdout.strip()
    done = command_line.run("task", task_id, "--wait", "--json", *url)

    task = json.loads(done.stdout)
    assert (task["id"], task["result"]["result"]) == (task_id, 42)


@pytest.mark.long
def test_waiting_for_a_task_that_nobody_serves_says_so(
    command_line: CommandLine, small_cluster: list[str]
) -> None:
    with command_line.running(
        "submit", "nobody", "1", "--wait", "--url", small_cluster[0]
    ) as process:
        assert process.stdout is not None
        told = process.stdout.readline()

    assert told.startswith(
        "quorate: no connected worker serves type 'nobody' from queue 'default'; still waiting for"
    )


@pytest.mark.parametrize("way", ["submit", "task"])
def test_a_wait_ends_in_time_and_says_what_it_waited_for(
    command_line: CommandLine, small_cluster: list[str], way: str
) -> None:
    url = ("--url", small_cluster[0])
    arguments = ["submit", "nobody", "1"]
    if way == "task":
        arguments = ["task", command_line.run(*arguments, *url).stdout.strip()]

    done = command_line.run(*arguments, "--wait-timeout", "0.1", *url)

    assert done.returncode == 1
    assert "has not ended after 0.1 seconds: no connected worker serves type" in done.stderr


def test_an_unknown_task_is_1(command_line: CommandLine, small_cluster: list[str]) -> None:
    nobody = "00000000-0000-7000-8000-000000000000"
    done = command_line.run("task", nobody, "--url", small_cluster[0])

    assert done.returncode == 1
    assert nobody in done.stderr


@pytest.mark.parametrize("command", ["tasks", "workers", "cluster"])
def test_lists_are_tables_for_people_and_lines_for_machines(
    command_line: CommandLine, small_cluster: list[str], command: str
) -> None:
    url = ("--url", small_cluster[0])
    command_line.run("submit", "noop", *url)

    table = command_line.run(command, *url)
    lines = command_line.run(command, "--json", *url).stdout.splitlines()

    assert table.returncode == 0
    assert "id" in table.stdout
    assert all(isinstance(json.loads(line), dict) for line in lines)
    assert lines


def test_the_example_in_the_help_of_the_package_runs(
    command_line: CommandLine, small_cluster: list[str], tmp_path: Path
) -> None:
    example = re.search(r"my_tasks.py:\n(.*?)\n\S", quorate.__doc__, re.DOTALL)[1]
    (tmp_path / "my_tasks.py").write_text(textwrap.dedent(example))

    with command_line.running("worker", "my_tasks", "--url", small_cluster[0]):
        printed = subprocess.check_output(
            [sys.executable, "my_tasks.py"],
            cwd=tmp_path,
            env={**os.environ, "QUORATE_URL": small_cluster[0]},
            text=True,
            timeout=90,
        )

    assert printed == "Hello World\n"


@pytest.mark.parametrize(
    "group", [(), ("chaos",), ("cluster",), ("queues",), ("dlq",), ("workers",)]
)
def test_no_command_is_told_with_its_end_cut_off(
    command_line: CommandLine, group: tuple[str, ...]
) -> None:
    assert "..." not in command_line.run(*group, "--help").stdout.partition("Options:")[2]


def test_every_command_stands_in_one_group_of_the_help(command_line: CommandLine) -> None:
    shown = command_line.run("--help").stdout

    listed = re.findall(r"^  (\w[\w-]*)  ", shown, re.MULTILINE)
    assert sorted(listed) == sorted([*commands.COMMANDS, "chaos", "lab"])
    assert listed == [name for names in commands.GROUPS.values() for name in names]
    assert re.findall(r"^(\w.*):$", shown, re.MULTILINE) == ["Options", *commands.GROUPS]
