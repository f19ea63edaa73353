"""`quorate backup` and `quorate restore`, as a user sees them."""

from __future__ import annotations

import json
import os
import pty
import subprocess
from pathlib import Path

import pytest

from tests.conftest import CommandLine

pytestmark = pytest.mark.slow

OLD = Path(__file__).resolve().parents[2] / "fixtures" / "version-0.2.backup"


def test_a_backup_can_be_checked_and_restored(
    command_line: CommandLine, small_cluster: list[str], tmp_path: Path
) -> None:
    saved = command_line.run("backup", "b", "--json", "--url", small_cluster[0])
    checked = command_line.run("restore", "--check", "b")
    restored = command_line.run("restore", "b", "--data", "data")
    again = command_line.run("restore", "b", "--data", "data")

    assert json.loads(saved.stdout) == {"file": "b", "bytes": (tmp_path / "b").stat().st_size}
    assert "b is complete: " in checked.stdout
    assert "data is ready for a node of the new cluster" in restored.stdout
    assert again.returncode == 1
    assert "data is not empty: it contains 0" in again.stderr


def test_a_damaged_file_makes_no_directory(command_line: CommandLine, tmp_path: Path) -> None:
    content = bytearray(OLD.read_bytes())
    content[len(content) // 2] ^= 1
    (tmp_path / "b").write_bytes(content)

    done = command_line.run("restore", "b", "--data", "data")

    assert done.returncode == 1
    assert done.stderr.startswith("quorate: b is damaged at byte ")
    assert done.stderr.endswith("wrong checksum. Use another backup\n")
    assert not (tmp_path / "data").exists()


def test_a_restore_needs_to_know_what_to_do(command_line: CommandLine) -> None:
    done = command_line.run("restore", str(OLD))

    assert done.returncode == 2
    assert "give either --data or --check" in done.stderr


def test_a_file_that_cannot_be_written_is_named(
    command_line: CommandLine, small_cluster: list[str], tmp_path: Path
) -> None:
    done = command_line.run("backup", "missing/b", "--url", small_cluster[0])

    assert done.returncode == 1
    assert done.stderr == "quorate: cannot write missing/b: No such file or directory\n"
    assert list(tmp_path.iterdir()) == []


@pytest.mark.long
def test_a_backup_goes_through_a_pipe_into_a_check(
    command_line: CommandLine, small_cluster: list[str], tmp_path: Path
) -> None:
    with backing_up(command_line, small_cluster[0], subprocess.PIPE) as saving:
        checked = subprocess.run(
            command_line.command("restore", "--check", "-"),
            stdin=saving.stdout,
            cwd=tmp_path,
            capture_output=True,
            text=True,
            check=False,
        )
        said = saving.stderr.read()

    assert checked.stdout.startswith("standard input is complete: ")
    assert (saving.returncode, said.partition(":")[0]) == (0, "standard output")
    assert list(tmp_path.iterdir()) == []


@pytest.mark.long
def test_a_backup_fails_if_the_reader_of_its_pipe_has_ended(
    command_line: CommandLine, small_cluster: list[str]
) -> None:
    reading, writing = os.pipe()
    os.close(reading)

    with backing_up(command_line, small_cluster[0], writing) as saving:
        said = saving.stderr.read()
    os.close(writing)

    assert (saving.returncode, said) == (1, "quorate: cannot write standard output: Broken pipe\n")


@pytest.mark.long
def test_a_backup_is_not_written_to_a_terminal(
    command_line: CommandLine, small_cluster: list[str]
) -> None:
    screen, terminal = pty.openpty()

    with backing_up(command_line, small_cluster[0], terminal) as saving:
        said = saving.stderr.read()
    os.close(terminal)
    os.close(screen)

    assert saving.returncode == 2
    assert "standard output is a terminal" in said


def backing_up(command_line, url, output):
    return subprocess.Popen(
        command_line.command("backup", "-", "--url", url),
        cwd=command_line.directory,
        env=command_line.environment,
        stdout=output,
        stderr=subprocess.PIPE,
        text=True,
    )


@pytest.mark.long
def test_a_restored_backup_can_be_tried_with_a_local_cluster(
    command_line: CommandLine, small_cluster: list[str], free_port: int
) -> None:
    old = ("--url", small_cluster[0])
    task_id = command_line.run("submit", "later", "--delay", "1000", *old).stdout.strip()
    command_line.run("backup", "b", *old)
    command_line.run("restore", "b", "--data", "practice/node1", "--no-maintenance")

    options = ("--data", "practice", "--workers", "0", "--port", str(free_port), "--json")
    with command_line.running("up", *options) as process:
        assert process.stdout is not None
        events = (json.loads(line) for line in process.stdout)
        urls = next(event["urls"] for event in events if event["event"] == "ready")
        tasks = [command_line.run("task", task_id, "--json", "--url", url).stdout for url in urls]
        trail = command_line.run("audit", "--limit", "2", "--url", urls[-1]).stdout.splitlines()

    assert [json.loads(task)["status"] for task in tasks] == ["scheduled"] * 3
    assert [line.split()[1] for line in trail[1:]] == ["restore", "download_backup"]
