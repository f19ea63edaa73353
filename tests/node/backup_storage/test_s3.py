"""Backups in a real S3 server. `benchmarks/s3_backups.py` also kills the server and the node."""

import asyncio
import functools
import json
import random
import signal
import socket
import urllib.request

import pytest

from benchmarks.s3_server import BUCKET, PORTS, SECRET_KEY, S3Server, program, variables_for
from quorate import BlockingClient
from quorate.base.backups import saving
from quorate.base.backups.body_frames import pack_owed
from quorate.base.errors import BackupDiscarded, BackupIncomplete, StorageDamaged, StorageError
from quorate.cluster.snapshots.file import frames
from quorate.node.backup_storage import s3
from quorate.protocol.wire.ids import new_id
from tests.ports import next_base
from tests.waiting import wait_until

EXPIRED = {"AWS_SESSION_TOKEN": "hush", "AWS_CREDENTIAL_EXPIRATION": "2020-01-01T00:00:00Z"}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    if program("weed") is None:
        pytest.skip("SeaweedFS is not installed")
    first = next_base()
    with S3Server(tmp_path_factory.mktemp("s3"), range(first, first + PORTS)) as server:
        yield server


@pytest.fixture
def folder(server, command_line, monkeypatch, _no_store):
    """A new folder in the server's bucket. Commands and this process use that server."""
    command_line.environment |= server.variables
    for name, value in server.variables.items():
        monkeypatch.setenv(name, value)
    return new_id()


def node_options(port, url):
    cluster, http = f"node1=127.0.0.1:{port + 1}", f"127.0.0.1:{port}"
    return (
        "node", "--id=node1", f"--cluster={cluster}", f"--http={http}", "--data=data",
        f"--backup-dir={url}", "--backup-keep=1", "--log-level=debug",
    )  # fmt: skip


def log_until(process, text):
    """The output up to the first line with *text*."""
    lines = []
    for line in process.stdout:
        lines.append(line)
        if text in line:
            return "".join(lines)
    raise AssertionError("".join(lines))


def metric(port, name):
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics") as answer:
        lines = answer.read().decode().splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith(f"quorate_{name} "))


async def parts_of(content):
    yield content


def test_an_encrypted_backup_goes_to_s3_and_back(
    command_line, small_cluster, quorate_cluster, server, folder, key
):
    queue, data, url = new_id(), random.randbytes(50_000), f"s3://{BUCKET}/{folder}/a b"
    with BlockingClient(small_cluster[0]) as client:
        task_id = client.submit("t", data, queue=queue).id
    run = functools.partial(command_line.run, QUORATE_BACKUP_IDENTITY="key")

    saved = run("backup", url, "--encrypt-to", key, "--json", "--url", small_cluster[0])
    checked = run("restore", "--check", url)
    restored = run("restore", url, "--data", "data")
    run("resubmit", url, "--queue", queue, "--url", quorate_cluster.url)

    assert json.loads(saved.stdout) == {"file": url, "bytes": server.objects(folder)["a b"]}
    assert checked.stdout.startswith(f"{url} is complete")
    assert "data is ready" in restored.stdout
    assert not server.uploads(folder)
    with BlockingClient(quorate_cluster.url) as client:
        assert client.task(task_id)["data"] == data


@pytest.mark.long
def test_a_node_deletes_only_its_own_old_backups_and_uploads(
    command_line, server, folder, key, free_port
):
    own, other = (f"quorate-{node}-20200101T000000.000Z.backup" for node in ("node1", "node1-2"))
    for name in (f"{folder}/{own}", f"{folder}/{other}", f"{folder}/in/{own}", f"{folder}2/{own}"):
        server.client.put_object(Bucket=BUCKET, Key=name, Body=b"old")
        server.client.create_multipart_upload(Bucket=BUCKET, Key=name)
    options = node_options(free_port, f"s3://{BUCKET}/{folder}")

    with command_line.running(*options, f"--backup-encrypt-to={key}") as node:
        log = log_until(node, "saved a backup")
        asyncio.run(wait_until(lambda: own not in server.objects(folder)))

    (new,) = server.objects(folder).keys() - {other, f"in/{own}"}
    assert len(server.objects(folder)) == 3
    assert server.uploads(folder).keys() == {other, f"in/{own}"}
    assert server.objects(f"{folder}2").keys() == server.uploads(f"{folder}2").keys() == {own}
    assert new.endswith(".backup.age")
    checked = command_line.run("restore", "--check", f"{options[5].partition('=')[2]}/{new}")
    assert "is encrypted" in checked.stderr
    assert "Signature" not in log


@pytest.mark.long
async def test_a_large_backup_is_uploaded_in_parts(server, folder, monkeypatch):
    monkeypatch.setattr(s3, "PART_BYTES", 10 << 20)
    content = b"".join(frames(random.randbytes(1 << 20) for _ in range(26)))
    path = s3.S3Path(BUCKET, f"{folder}/b")

    size = await saving.save(parts_of(content), s3.S3Object(path))

    assert (size, b"".join(s3.download(path)) == content) == (len(content), True)
    assert server.client.head_object(**path.address)["ETag"].endswith('-3"')


@pytest.mark.long
@pytest.mark.parametrize(
    ("content", "error"),
    [
        (lambda: b"".join(frames([bytes(1 << 20)] * 10))[:-1], StorageDamaged),
        (lambda: b"".join(frames([pack_owed(1)])), BackupDiscarded),
    ],
    ids=["cut off", "incomplete"],
)
async def test_a_bad_backup_leaves_the_older_object_alone(server, folder, content, error):
    path = s3.S3Path(BUCKET, f"{folder}/b")
    server.client.put_object(**path.address, Body=b"older")

    with pytest.raises(error):
        await saving.save(parts_of(content()), s3.S3Object(path))

    assert b"".join(s3.download(path)) == b"older"
    assert not server.uploads(folder)


@pytest.mark.long
async def test_an_incomplete_backup_is_saved_under_a_new_name(server, folder):
    server.client.put_object(Bucket=BUCKET, Key=f"{folder}/b2", Body=b"older")
    target = s3.S3Object(s3.S3Path(BUCKET, f"{folder}/b"))

    with pytest.raises(BackupIncomplete):
        await saving.save(parts_of(b"".join(frames([pack_owed(1)]))), target)

    assert server.objects(folder).keys() == {"b", "b2"}


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "variables", "message"),
    [
        ("restore --check s3://absent/b", {}, "the bucket does not exist"),
        (f"restore --check s3://{BUCKET}/absent", {}, "it does not exist"),
        (f"backup s3://{BUCKET}/b", {"AWS_ACCESS_KEY_ID": "x"}, "does not know the access key"),
        (f"backup s3://{BUCKET}/b", {"AWS_SECRET_ACCESS_KEY": "hush"}, "the secret key is wrong"),
        (f"backup s3://{BUCKET}/b", {"AWS_SESSION_TOKEN": "hush\nhush"}, "contain a line break"),
        (f"backup s3://{BUCKET}/b", EXPIRED, "the credentials have expired"),
        (f"restore --check s3://{BUCKET}/b", EXPIRED, "the credentials have expired"),
    ],
)
@pytest.mark.usefixtures("folder")
def test_a_command_explains_what_the_store_refuses(
    command_line, free_port, arguments, variables, message
):
    no_node = f"http://127.0.0.1:{free_port}"

    done = command_line.run(*arguments.split(), QUORATE_URL=no_node, **variables)

    assert (done.returncode, message in done.stderr) == (1, True), done.stderr
    assert "hush" not in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.long
def test_a_node_with_wrong_credentials_serves_and_reports_them(command_line, folder, free_port):
    options = node_options(free_port, f"s3://{BUCKET}/{folder}")
    secrets = {"AWS_SECRET_ACCESS_KEY": "hush-key", "AWS_SESSION_TOKEN": "hush-token"}

    with command_line.running(*options, **secrets) as node:
        log = log_until(node, "backup failed (last good backup: none): cannot list s3://")
        assert metric(free_port, "backup_failing") == 1

    assert "hush" not in log
    assert SECRET_KEY not in log


@pytest.mark.long
def test_a_store_that_hangs_does_not_keep_a_node_from_stopping(command_line, free_port):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        variables = variables_for(f"http://127.0.0.1:{silent.getsockname()[1]}")
        with (
            command_line.running(*node_options(free_port, "s3://backups"), **variables) as node,
            silent.accept()[0],
        ):
            node.send_signal(signal.SIGTERM)

            assert node.wait(timeout=30) == 0


@pytest.mark.long
def test_an_endpoint_that_is_down_is_named_without_its_password(monkeypatch, free_port):
    for name, value in variables_for(f"http://user:hush@127.0.0.1:{free_port}").items():
        monkeypatch.setenv(name, value)

    with pytest.raises(StorageError, match=f"cannot read s3://a/b: .*127.0.0.1:{free_port}") as got:
        list(s3.download(s3.S3Path("a", "b")))

    assert "hush" not in str(got.value)


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("backup s3://backups/", "s3://backups/ lacks the name of a file"),
        ("backup s3://key:hush@backups/b", "without credentials"),
        ("node --backup-dir s3://", "must be s3://BUCKET/PATH"),
        ("node --backup-dir gs://backups", "gs:// is not supported"),
    ],
)
def test_an_invalid_url_is_refused(command_line, arguments, message):
    done = command_line.run(*arguments.split())

    assert (done.returncode, message in done.stderr) == (2, True), done.stderr
    assert "hush" not in done.stderr
