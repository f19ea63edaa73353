"""Backups in S3 and in compatible stores.

The endpoint and the credentials come from boto3's usual sources, and never appear in a message.
All functions block. Those that talk to the store raise `StorageError`.
"""

from __future__ import annotations

import base64
import hashlib
import importlib.util
import io
import itertools
import logging
import os
import re
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

from quorate.base.backups.targets import Target, Writing
from quorate.base.errors import ConfigurationError, StorageError, how_to_install
from quorate.cluster.snapshots.file import READ_BYTES
from quorate.protocol.wire.ids import new_id

SCHEME = "s3://"
# The size of a backup is not known in advance, and Cloudflare R2 demands that all parts but the
# last have the same size. So each part is as large as the largest backup needs, which has 488 GiB.
PART_BYTES = 50 * 1024 * 1024
PARTS_MAX = 10_000
CONNECT_SECONDS = 5.0
SILENCE_SECONDS = 60.0
ATTEMPTS = 3  # For each request.
# In the middle of a transfer there is more to lose, so a request is also repeated for this long.
PATIENCE_SECONDS = 120.0
PAUSE_SECONDS = 0.25  # Before the second attempt. It doubles four times.
_MARK = "quorate-upload"  # The metadata by which an upload recognizes its object.
_TRANSIENT_CODES = {"RequestTimeout", "IncompleteBody", "BadDigest", "OperationAborted"}
_BUCKET = re.compile(r"[\w.-]{1,255}", re.ASCII)
_LOGIN = re.compile(r"(?<=://)\S*@")
_CREDENTIALS = "Check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
_EXPIRED = "the credentials have expired. Renew them"
_REASONS = {
    "ExpiredToken": _EXPIRED,
    "NoSuchBucket": "the bucket does not exist",
    "NoSuchKey": "it does not exist",
    "InvalidAccessKeyId": f"the store does not know the access key. {_CREDENTIALS}",
    "SignatureDoesNotMatch": f"the secret key is wrong. {_CREDENTIALS}",
    "AccessDenied": "access is denied. Check the credentials and their permissions",
    "PreconditionFailed": "it was replaced while it was read",
}

_log = logging.getLogger(__name__)

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class S3Path:
    """An object or a folder in a bucket."""

    bucket: str
    key: str

    @classmethod
    def parse(cls, url: str) -> S3Path:
        """Read `s3://BUCKET/KEY`. As with the `aws` command, the key is not percent-encoded.

        Raises:
            ConfigurationError: *url* has no valid bucket, or boto3 is not installed.
        """
        bucket, _, key = url[len(SCHEME) :].partition("/")
        if not _BUCKET.fullmatch(bucket):  # The message leaves it out, as it may have a password.
            raise ConfigurationError(
                "the URL must be s3://BUCKET/PATH, without credentials or a port. Give those in"
                " AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_ENDPOINT_URL"
            )
        if importlib.util.find_spec("boto3") is None:
            raise ConfigurationError(f"s3:// URLs need boto3: {how_to_install('s3')}")
        return cls(bucket, key)

    def __str__(self) -> str:
        return f"{SCHEME}{self.bucket}/{self.key}"

    @property
    def address(self) -> dict[str, str]:
        """The arguments with which boto3 names the object."""
        return {"Bucket": self.bucket, "Key": self.key}


class S3Object(Target):
    """An object. It is uploaded in parts, and appears or is replaced only at the commit."""

    def __init__(self, path: S3Path) -> None:
        self.name = str(path)
        self._path = path

    def begin(self) -> Writing:
        return _Upload(self._path)

    def is_taken(self) -> bool:
        with _connected(f"cannot look for {self.name}") as client:
            query = {"Bucket": self._path.bucket, "Prefix": self._path.key}
            listing = _with_retries(partial(client.list_objects_v2, **query, MaxKeys=1))
        return any(item["Key"] == self._path.key for item in listing.get("Contents", ()))


class S3Folder:
    """The objects whose keys consist of the folder's key, a slash and a name."""

    def __init__(self, path: S3Path) -> None:
        self._path = path
        self._prefix = f"{path.key.removesuffix('/')}/" if path.key else ""
        self._has_warned = False

    def names(self) -> list[str]:
        with _connected(f"cannot list {self._path}") as client:
            return list(dict(self._list(client, "list_objects_v2", "Contents")))

    def target(self, name: str) -> Target:
        return S3Object(self._child(name))

    def remove(self, names: Iterable[str]) -> None:
        with _connected(f"cannot delete in {self._path}") as client:
            for name in names:
                response = _with_retries(partial(client.delete_object, **self._child(name).address))
                if response.get("DeleteMarker") and not self._has_warned:
                    self._has_warned = True
                    _log.warning(
                        "the bucket %s has versioning, so it keeps deleted backups, with the data"
                        " of erased tenants. Give it a lifecycle rule that expires noncurrent"
                        " versions",
                        self._path.bucket,
                    )

    def remove_drafts(self, is_own: Callable[[str], bool]) -> None:
        with _connected(f"cannot abort uploads in {self._path}") as client:
            find = partial(self._list, client, "list_multipart_uploads", "Uploads")
            if not (uploads := find()):
                # MinIO finds none by a prefix (minio#20989). Others may allow only the prefix.
                with suppress(client.exceptions.ClientError):
                    uploads = find(in_whole_bucket=True)
            for name, upload in uploads:
                if is_own(name):
                    _abort(client, self._child(name).address | {"UploadId": upload["UploadId"]})

    def _child(self, name: str) -> S3Path:
        return S3Path(self._path.bucket, self._prefix + name)

    def _list(
        self, client: Any, operation: str, field: str, *, in_whole_bucket: bool = False
    ) -> list[tuple[str, Any]]:
        filters = {} if in_whole_bucket else {"Prefix": self._prefix, "Delimiter": "/"}
        pages = client.get_paginator(operation).paginate(Bucket=self._path.bucket, **filters)
        items = _with_retries(lambda: [item for page in pages for item in page.get(field, ())])
        below = (item for item in items if item["Key"].startswith(self._prefix))
        named = ((item["Key"].removeprefix(self._prefix), item) for item in below)
        return [(name, item) for name, item in named if "/" not in name]


def download(path: S3Path) -> Iterator[bytes]:
    """Yield the bytes of an object. After a failure, it resumes at the same offset."""
    with _as_storage_error(f"cannot read {path}"), closing(_Download(path)) as reading:
        while part := _with_retries(reading.read, is_patient=reading.offset > 0):
            yield part


class _Download:
    """Reads one version of an object, with as many requests as that takes."""

    def __init__(self, path: S3Path) -> None:
        self._client = _client()
        self._address = path.address
        self._body: Any = None
        self._etag = ""
        self.offset = 0

    def read(self) -> bytes:
        """Return the next bytes, or none at the end. It may be called again after an error."""
        if self._body is None:
            self._body = self._request()["Body"]
        try:
            part: bytes = self._body.read(READ_BYTES)
        except Exception:
            self._body.close()
            self._body = None
            raise
        self.offset += len(part)
        return part

    def close(self) -> None:
        if self._body is not None:
            self._body.close()
        self._client.close()

    def _request(self) -> Any:
        if not self.offset:
            response = self._client.get_object(**self._address)
            self._etag = response.get("ETag", "*")
            return response
        # If a store ignores one of these, the backup's own checksums show it.
        rest = {"Range": f"bytes={self.offset}-", "IfMatch": self._etag}
        return self._client.get_object(**self._address, **rest)


class _Upload:
    """A multipart upload. It holds one part in memory."""

    def __init__(self, path: S3Path) -> None:
        self._failure = f"cannot write {path}"
        self._path = path
        self._mark = new_id()
        with _connected(self._failure) as client:
            metadata = {_MARK: self._mark}
            create = partial(client.create_multipart_upload, **path.address, Metadata=metadata)
            upload = _with_retries(create)
            # The time limit for connecting is also the one for sending.
            self._client = _client(connect_seconds=SILENCE_SECONDS)
        self._address = path.address | {"UploadId": upload["UploadId"]}
        self._parts: list[dict[str, object]] = []
        self._part = io.BytesIO()
        self._size = 0
        self._is_committed = False

    def add(self, part: bytes) -> None:
        rest = memoryview(part)
        while len(rest) > (space := PART_BYTES - self._part.tell()):
            if len(self._parts) + 1 == PARTS_MAX:
                raise StorageError(
                    f"{self._failure}: a backup in S3 may have at most"
                    f" {PART_BYTES * PARTS_MAX:,} bytes"
                )
            self._part.write(rest[:space])
            rest = rest[space:]
            self._send()
        self._part.write(rest)

    def commit(self) -> int:
        self._send()
        with _as_storage_error(self._failure):
            _with_retries(self._complete, is_patient=True)
        self._is_committed = True
        return self._size

    def discard(self) -> None:
        # The error that ended the upload is the one to report.
        with suppress(StorageError), _as_storage_error(self._failure), closing(self._client):
            if not self._is_committed:
                _abort(self._client, self._address)

    def _complete(self) -> None:
        parts = {"Parts": self._parts}
        try:
            self._client.complete_multipart_upload(**self._address, MultipartUpload=parts)
        except self._client.exceptions.NoSuchUpload:
            # An earlier attempt may have succeeded, although its response was lost.
            if not self._has_appeared():
                raise

    def _has_appeared(self) -> bool:
        try:
            metadata = self._client.head_object(**self._path.address)["Metadata"]
        except self._client.exceptions.ClientError as error:
            if _is_transient(error):
                raise
            return False
        return any(key.lower() == _MARK and value == self._mark for key, value in metadata.items())

    def _send(self) -> None:
        content, number = self._part.getvalue(), len(self._parts) + 1  # This makes no copy.
        self._part = io.BytesIO()
        digest = base64.b64encode(hashlib.md5(content, usedforsecurity=False).digest()).decode()
        part = {"PartNumber": number, "Body": content, "ContentMD5": digest}
        with _as_storage_error(self._failure):
            send = partial(self._client.upload_part, **self._address, **part)
            response = _with_retries(send, is_patient=True)
        self._parts.append({"PartNumber": number, "ETag": response["ETag"]})
        self._size += len(content)


def _abort(client: Any, upload: dict[str, str]) -> None:
    with suppress(client.exceptions.NoSuchUpload):  # An earlier attempt's response was lost.
        _with_retries(partial(client.abort_multipart_upload, **upload))


def _with_retries(request: Callable[[], T], *, is_patient: bool = False) -> T:
    """Repeat *request* after transient failures; with *is_patient*, for `PATIENCE_SECONDS` too.

    boto3's own retries cannot be given a duration, and do not cover the body of a download.
    """
    until = time.monotonic() + (PATIENCE_SECONDS if is_patient else 0)
    for attempt in itertools.count(1):
        try:
            return request()
        except Exception as error:
            if not _is_transient(error) or (attempt >= ATTEMPTS and time.monotonic() >= until):
                raise
        time.sleep(PAUSE_SECONDS * 2 ** min(attempt - 1, 4))
    raise AssertionError("unreachable: the loop is endless")


def _is_transient(error: Exception) -> bool:
    from botocore import exceptions, parsers  # noqa: PLC0415 - It is optional, and slow to import.
    from urllib3.exceptions import HTTPError  # noqa: PLC0415

    if isinstance(error, exceptions.ClientError):
        status = error.response.get("ResponseMetadata", {}).get("HTTPStatusCode", 0)
        code = error.response.get("Error", {}).get("Code")
        return status >= 500 or status in {408, 429} or code in _TRANSIENT_CODES
    cut_short = exceptions.IncompleteReadError, parsers.ResponseParserError
    return isinstance(
        error, (exceptions.ConnectionError, exceptions.HTTPClientError, HTTPError, *cut_short)
    )


def _client(*, connect_seconds: float | None = None) -> Any:
    """A new client, so that changed files with credentials take effect without a restart."""
    import boto3  # noqa: PLC0415 - It is optional, and slow to import.
    from botocore.config import Config  # noqa: PLC0415

    for name in ("boto3", "botocore"):  # Their other records contain tokens and signatures.
        logging.getLogger(name).setLevel(logging.ERROR)
    config = Config(
        connect_timeout=connect_seconds or CONNECT_SECONDS,
        read_timeout=SILENCE_SECONDS,
        retries={"mode": "standard", "total_max_attempts": 1},
        # Many stores lack Amazon's newer checksums. All of them check Content-MD5.
        request_checksum_calculation="when_required",
        response_checksum_validation="when_required",
    )
    region = os.environ.get("AWS_REGION") or None  # The `aws` command reads it; boto3 does not.
    return boto3.Session(region_name=region).client("s3", config=config)


@contextmanager
def _connected(failure: str) -> Iterator[Any]:
    with _as_storage_error(failure), closing(_client()) as client:
        yield client


@contextmanager
def _as_storage_error(failure: str) -> Iterator[None]:
    from botocore import exceptions  # noqa: PLC0415 - As above.

    try:
        yield
    except exceptions.ClientError as error:
        code, message = (error.response.get("Error", {}).get(key) for key in ("Code", "Message"))
        raise StorageError(f"{failure}: {_REASONS.get(code) or f'{message} ({code})'}") from None
    except Exception as error:  # noqa: BLE001 - boto3 also raises built-in errors and urllib3's.
        reason = _LOGIN.sub("", " ".join(str(error).split()))
        if not isinstance(error, exceptions.BotoCoreError | ValueError):
            reason = _EXPIRED if "still expired" in reason else f"{type(error).__name__}: {reason}"
        if "Invalid header value" in reason:  # The rest of the message has the value.
            reason = "the credentials contain a line break or another invalid character"
        raise StorageError(f"{failure}: {reason}") from None
