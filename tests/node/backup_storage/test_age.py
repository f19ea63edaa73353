"""Encrypted backups in files and pipes, also with the program `age`."""

import io
import json
import random
import subprocess
import sys
from pathlib import Path

import pyrage
import pytest

from benchmarks.s3_server import program
from quorate import BlockingClient
from quorate.base.backups import saving, targets
from quorate.base.errors import StorageDamaged, StorageError
from quorate.cluster.snapshots.file import frames
from quorate.cluster.snapshots.offline import read_directory
from quorate.node.backup_storage import age, places
from quorate.protocol.wire.ids import new_id
from tests.cluster import conftest
from tests.cluster.bodies.test_archive import archived
from tests.cluster.bodies.test_store import DATA, backup_of, data_in

cluster = conftest.cluster

OLD = Path(__file__).resolve().parents[2] / "fixtures" / "version-0.2.backup"
PRIVATE = pyrage.x25519.Identity.generate()
PUBLIC = PRIVATE.to_public()


@pytest.mark.long
def test_an_encrypted_backup_is_restored_and_resubmitted_with_any_of_its_keys(
    command_line, small_cluster, quorate_cluster, key, tmp_path
):
    queue, data = new_id(), "confidential" * 20_000
    with BlockingClient(small_cluster[0]) as client:
        task_id = client.submit("t", data, queue=queue).id

    saved = command_line.run(
        "backup", "b", "--json", "--url", small_cluster[0],
        QUORATE_BACKUP_ENCRYPT_TO=f"{PUBLIC},{key}",
    )  # fmt: skip
    restored = command_line.run("restore", "b", "--data", "new/data", "--identity", "key")
    command_line.run("backup", "again", "--data", "new/data", "--encrypt-to", key)
    command_line.run(
        "resubmit", "again", "--queue", queue, "--identity", "key", "--url", quorate_cluster.url
    )

    content = (tmp_path / "b").read_bytes()
    assert json.loads(saved.stdout)["bytes"] == len(content)
    assert b"confidential" not in content + (tmp_path / "again").read_bytes()
    assert data.encode() in pyrage.decrypt(content, [PRIVATE])
    assert restored.stdout.startswith("b is complete")
    with BlockingClient(quorate_cluster.url) as client:
        assert client.task(task_id)["data"] == data


@pytest.mark.long
@pytest.mark.skipif(program("age") is None, reason="age is not installed")
def test_the_program_age_reads_and_writes_the_same_format(command_line, small_cluster):
    script = """
        "$AGE"-keygen -o key && public=$("$AGE"-keygen -y key) &&
        "$0" backup - --encrypt-to "$public" | "$AGE" --decrypt --identity key |
        "$AGE" --armor --recipient "$public" | "$0" restore --check - --identity key
    """

    done = subprocess.run(
        ["bash", "-o", "pipefail", "-c", script, *command_line.command()],
        cwd=command_line.directory,
        env=command_line.environment | {"AGE": program("age"), "QUORATE_URL": small_cluster[0]},
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode == 0, done.stderr
    assert done.stdout.startswith("standard input is complete")


@pytest.mark.parametrize(
    ("arguments", "status", "message"),
    [
        ("restore --check b", 1, "b is encrypted: give the file with its private key"),
        ("restore --check b --identity key", 1, "b was encrypted to another key"),
        ("restore --check b --identity b", 2, "b is not a file of age private keys"),
        ("restore --check b --identity absent", 2, "cannot read absent: No such file"),
        ("restore --check b --identity PRIVATE", 2, "not the key itself"),
        ("backup c --encrypt-to age1short", 2, "'age1short' is not an age public key"),
        ("backup c --encrypt-to PRIVATE", 2, "the value is not an age public key"),
        ("node --backup-encrypt-to PRIVATE", 2, "the value is not an age public key"),
    ],
)
@pytest.mark.usefixtures("key")
def test_a_wrong_key_is_explained_and_never_shown(command_line, arguments, status, message):
    (command_line.directory / "b").write_bytes(pyrage.encrypt(OLD.read_bytes(), [PUBLIC]))

    done = command_line.run(*arguments.replace("PRIVATE", str(PRIVATE)).split())

    assert (done.returncode, message in done.stderr) == (status, True), done.stderr
    assert str(PRIVATE) not in done.stdout + done.stderr


@pytest.mark.parametrize(
    "damage",
    [
        lambda content: content[:60],
        lambda content: content[:-1],
        lambda content: content + b"more",
        lambda content: content[:-40] + bytes([content[-40] ^ 1]) + content[-39:],
    ],
)
def test_a_damaged_encrypted_file_is_refused(tmp_path, damage):
    (tmp_path / "b").write_bytes(damage(pyrage.encrypt(OLD.read_bytes(), [PUBLIC])))

    with pytest.raises(StorageDamaged, match="b is damaged or cut short"):
        places.read_backup(tmp_path / "b", [PRIVATE])


async def parts_of(contents):
    for part in frames(contents):
        yield part


async def test_a_pipe_that_got_a_part_of_a_backup_cannot_be_decrypted():
    async def cut_off():
        yield b"".join(frames([random.randbytes(200_000)]))[:-1]

    pipe = io.BytesIO()

    with pytest.raises(StorageDamaged):
        await saving.save(cut_off(), age.encrypted(targets.Pipe(pipe, "pipe"), [PUBLIC]))

    with pytest.raises(StorageDamaged, match="truncated"):
        list(age.decrypted([pipe.getvalue()], [PRIVATE], "pipe"))


async def test_a_write_that_fails_at_the_very_end_fails_the_backup():
    class Small(io.BytesIO):
        def write(self, content):
            if self.tell() + len(content) > 1_000:
                raise OSError("full")
            return super().write(content)

    target = age.encrypted(targets.Pipe(Small(), "pipe"), [PUBLIC])

    with pytest.raises(StorageError, match="cannot write pipe: full"):
        await saving.save(parts_of([bytes(2_000)]), target)


@pytest.mark.parametrize(
    ("library", "option", "extra"),
    [
        ("pyrage", f"--backup-encrypt-to={PUBLIC}", "age"),
        ("boto3", "--backup-dir=s3://backups", "s3"),
    ],
    ids=["age", "s3"],
)
@pytest.mark.long
def test_a_node_that_lacks_an_extra_says_so_at_its_start(command_line, library, option, extra):
    code = f"import sys; sys.modules[{library!r}] = None; from quorate.cli.main import main; main()"

    done = subprocess.run(
        [sys.executable, "-c", code, "node", option],
        env=command_line.environment,
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode == 2
    assert f"pip install '.[{extra}]'" in done.stderr


async def test_a_stream_with_archived_tasks_is_checked_and_restored(cluster, command_line):
    nodes = await archived(cluster, 1)
    content = await backup_of(nodes.replicas["node1"])
    (command_line.directory / "b").write_bytes(pyrage.encrypt(content, [PUBLIC]))
    (command_line.directory / "own").write_text(str(PRIVATE))

    checked = command_line.run("restore", "b", "--check", "--identity", "own")
    command_line.run("restore", "b", "--data", "new", "--identity", "own")

    assert checked.stdout.startswith(f"b is complete: {len(DATA)} tasks")
    assert data_in(read_directory(command_line.directory / "new")) == DATA


@pytest.mark.parametrize("name", ["b.age", "b.AGE", "s3://backups/b.age"])
def test_a_backup_with_the_name_of_an_encrypted_one_needs_a_key(command_line, free_port, name):
    done = command_line.run("backup", name, f"--url=http://127.0.0.1:{free_port}", "--patience=0")

    assert (done.returncode, "give --encrypt-to" in done.stderr) == (2, True), done.stderr


@pytest.mark.parametrize("arguments", ["b.age", "b --identity key"])
@pytest.mark.usefixtures("key")
@pytest.mark.long
def test_a_backup_that_only_seems_encrypted_fails_the_check_but_is_restored(
    command_line, arguments
):
    name = arguments.split()[0]
    (command_line.directory / name).write_bytes(OLD.read_bytes())

    checked = command_line.run("restore", "--check", *arguments.split())
    restored = command_line.run("restore", "--data", "data", *arguments.split())

    assert (checked.returncode, checked.stdout, restored.returncode) == (1, "", 0)
    assert f"{name} is not encrypted" in checked.stderr
    assert f"{name} is not encrypted" in restored.stderr
