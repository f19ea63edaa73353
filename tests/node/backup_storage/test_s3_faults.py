"""What differs between stores, and that any one request of a transfer may fail at any point."""

import random

import pytest

from benchmarks.s3_server import BUCKET, PORTS, MinioServer, S3Server, program, variables_for
from quorate.base.errors import StorageError
from quorate.node.backup_storage import s3
from quorate.protocol.wire.ids import new_id
from tests.node.backup_storage.faulty_proxy import POINTS, WAYS, FaultyProxy
from tests.ports import next_base

pytestmark = pytest.mark.long

MIB = 1 << 20
CONTENT = random.Random(0).randbytes(11 * MIB)
KINDS = ("create", "part", "complete", "abort", "get", "list", "list uploads", "delete")


@pytest.fixture(scope="module", params=[S3Server, MinioServer], ids=["SeaweedFS", "MinIO"])
def server(request, tmp_path_factory):
    if program(request.param.PROGRAM) is None:
        pytest.skip(f"{request.param.PROGRAM} is not installed")
    first = next_base()
    with request.param(tmp_path_factory.mktemp("s3"), range(first, first + PORTS)) as server:
        yield server


@pytest.fixture
def proxy(server, monkeypatch, _no_store):
    monkeypatch.setattr(s3, "PART_BYTES", 5 * MIB)  # The least that stores accept.
    monkeypatch.setattr(s3, "PAUSE_SECONDS", 0.01)
    with FaultyProxy(server.variables["AWS_ENDPOINT_URL"]) as proxy:
        for name, value in variables_for(proxy.endpoint).items():
            monkeypatch.setenv(name, value)
        yield proxy


@pytest.fixture
def path():
    return s3.S3Path(BUCKET, f"{new_id()}/b")


def upload(path, content=CONTENT):
    writing = s3.S3Object(path).begin()
    try:
        writing.add(content)
        return writing.commit()
    finally:
        writing.discard()


def is_stored(path):
    return b"".join(s3.download(path)) == CONTENT


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("point", POINTS)
def test_each_kind_of_request_may_fail_once(server, proxy, monkeypatch, point, way):
    if way == "stall":
        monkeypatch.setattr(s3, "SILENCE_SECONDS", 1.0)
    name = new_id()
    folder, path = s3.S3Folder(s3.S3Path(BUCKET, name)), s3.S3Path(BUCKET, f"{name}/b")
    server.client.create_multipart_upload(Bucket=BUCKET, Key=f"{name}/draft")
    proxy.faults = {kind: [(point, way)] for kind in KINDS}

    assert upload(path) == len(CONTENT)
    assert is_stored(path)
    assert folder.names() == ["b"]
    folder.remove(["b"])
    folder.remove_drafts(lambda _: True)

    assert not server.objects(name)
    assert not server.uploads(name)
    assert not any(proxy.faults.values())


def test_a_store_may_pause_for_longer_than_a_connection_may_take(proxy, path, monkeypatch):
    monkeypatch.setattr(s3, "CONNECT_SECONDS", 0.2)
    monkeypatch.setattr(s3, "PART_BYTES", len(CONTENT))  # More than the sockets can hold.
    proxy.pause_seconds, proxy.faults = 1.0, {"part": [("request", "pause")] * 20}

    upload(path)

    assert (len(proxy.faults["part"]), is_stored(path)) == (19, True)


def test_a_transfer_outlasts_a_restart_of_the_store(proxy, path):
    outage = [("request", "break"), ("request", "refuse")] * 3
    proxy.faults = {
        "part": [None, *outage],
        "complete": [*outage],
        "get": [("half of the answer", "break"), *outage],
    }

    upload(path)

    assert is_stored(path)


def test_a_download_that_makes_progress_may_break_again_and_again(proxy, path, monkeypatch):
    monkeypatch.setattr(s3, "PATIENCE_SECONDS", 0)
    monkeypatch.setattr(s3, "READ_BYTES", 1_024)
    upload(path)
    proxy.faults = {"get": [("half of the answer", "break")] * 8}

    assert is_stored(path)


def test_a_store_that_stays_down_ends_a_transfer(proxy, path, monkeypatch):
    monkeypatch.setattr(s3, "PATIENCE_SECONDS", 0.2)
    proxy.faults = {"part": [("request", "refuse")] * 1_000}

    with pytest.raises(StorageError, match=f"cannot write {path}: .*503"):
        upload(path)


def test_a_download_does_not_go_on_with_an_object_that_was_replaced(server, proxy, path):
    upload(path)
    proxy.faults = {"get": [("half of the answer", "break")]}
    parts = s3.download(path)
    next(parts)

    server.client.put_object(**path.address, Body=CONTENT[::-1])

    with pytest.raises(StorageError, match="it was replaced while it was read"):
        list(parts)


@pytest.mark.usefixtures("proxy")
def test_an_older_object_is_not_taken_for_an_upload_that_was_aborted(server, path):
    upload(path, b"older")
    writing = s3.S3Object(path).begin()
    writing.add(b"newer")
    for each in server.client.list_multipart_uploads(Bucket=BUCKET)["Uploads"]:
        server.client.abort_multipart_upload(
            Bucket=BUCKET, Key=each["Key"], UploadId=each["UploadId"]
        )

    with pytest.raises(StorageError, match="NoSuchUpload"):
        writing.commit()
    writing.discard()


@pytest.mark.usefixtures("proxy")
def test_only_own_uploads_in_the_folder_are_aborted(server):
    name = new_id()
    for key in (f"{name}/own", f"{name}/other", f"{name}/in/own", f"{name}2/own", "own"):
        server.client.create_multipart_upload(Bucket=BUCKET, Key=key)

    s3.S3Folder(s3.S3Path(BUCKET, name)).remove_drafts(lambda each: each.endswith("own"))

    assert server.uploads(name).keys() == {"other", "in/own"}
    left = server.client.list_multipart_uploads(Bucket=BUCKET)["Uploads"]
    assert {f"{name}2/own", "own"} <= {each["Key"] for each in left}


@pytest.mark.parametrize("is_versioned", [False, True])
@pytest.mark.usefixtures("proxy")
def test_a_bucket_that_keeps_deleted_backups_causes_one_warning(server, caplog, is_versioned):
    bucket = new_id()
    server.client.create_bucket(Bucket=bucket)
    if is_versioned:
        enabled = {"Status": "Enabled"}
        server.client.put_bucket_versioning(Bucket=bucket, VersioningConfiguration=enabled)
    folder = s3.S3Folder(s3.S3Path(bucket, "f"))

    for name in "ab":
        upload(s3.S3Path(bucket, f"f/{name}"), b"old")
        folder.remove([name])

    assert caplog.text.count("keeps deleted backups") == is_versioned


def test_the_region_is_chosen_as_by_the_aws_command(proxy, path, monkeypatch):
    monkeypatch.setenv("AWS_REGION", "eu-west-3")

    s3.S3Object(path).is_taken()

    assert "/eu-west-3/s3/" in proxy.authorization
