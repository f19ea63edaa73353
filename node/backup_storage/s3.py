"""Backups in S3 and in compatible stores.

The endpoint and the credentials come from boto3's usual sources, and never appear in a message.
All functions block. Those that talk to the store raise `StorageError`.
"""

from __future__ import annotations

import base64
import hashlib
import importlib.util
import logging
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from typing import Any

from quorate.cluster.errors import ConfigurationError, StorageError
from quorate.cluster.snapshots.file import READ_BYTES
from quorate.cluster.snapshots.targets import Target, Writing

SCHEME = "s3://"
# An upload may have 10,000 parts, and its size is not known in advance. So the parts grow: they
# have 8 MiB for the first 15 GiB, and 128 MiB at the end, which is at 484 GiB.
PART_BYTES = 8 * 1024 * 1024
PARTS_OF_ONE_SIZE = 2_000
CONNECT_SECONDS = 5.0
SILENCE_SECONDS = 60.0
ATTEMPTS = 3  # For each request.
_BUCKET = re.compile(r"[\w.-]{1,255}", re.ASCII)
_LOGIN = re.compile(r"(?<=://)\S*@")
_CREDENTIALS = "Check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
_REASONS = {
    "NoSuchBucket": "the bucket does not exist",
    "NoSuchKey": "it does not exist",
    "InvalidAccessKeyId": f"the store does not know the access key. {_CREDENTIALS}",
    "SignatureDoesNotMatch": f"the secret key is wrong. {_CREDENTIALS}",
    "AccessDenied": "access is denied. Check the credentials and their permissions",
}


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
            raise ConfigurationError("s3:// URLs need boto3: pip install 'quorate[s3]'")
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
        with _explained(f"cannot look for {self.name}"), closing(_client()) as client:
            found = client.list_objects_v2(
                Bucket=self._path.bucket, Prefix=self._path.key, MaxKeys=1
            )
        return any(each["Key"] == self._path.key for each in found.get("Contents", ()))


class S3Folder:
    """The objects whose keys consist of the folder's key, a slash and a name."""

    def __init__(self, path: S3Path) -> None:
        self._path = path
        self._prefix = path.key and f"{path.key.removesuffix('/')}/"

    def names(self) -> list[str]:
        with _explained(f"cannot list {self._path}"), closing(_client()) as client:
            objects = self._list(client, "list_objects_v2", "Contents")
            return [name for name, _ in objects]

    def target(self, name: str) -> Target:
        return S3Object(self._child(name))

    def remove(self, names: Iterable[str]) -> None:
        with _explained(f"cannot delete in {self._path}"), closing(_client()) as client:
            for name in names:
                client.delete_object(**self._child(name).address)

    def remove_drafts(self, is_own: Callable[[str], bool]) -> None:
        with _explained(f"cannot abort uploads in {self._path}"), closing(_client()) as client:
            for name, upload in self._list(client, "list_multipart_uploads", "Uploads"):
                if is_own(name):
                    address = self._child(name).address
                    client.abort_multipart_upload(**address, UploadId=upload["UploadId"])

    def _child(self, name: str) -> S3Path:
        return S3Path(self._path.bucket, self._prefix + name)

    def _list(self, client: Any, operation: str, field: str) -> list[tuple[str, Any]]:
        pages = client.get_paginator(operation).paginate(
            Bucket=self._path.bucket, Prefix=self._prefix, Delimiter="/"
        )
        found = (each for page in pages for each in page.get(field, ()))
        return [(each["Key"].removeprefix(self._prefix), each) for each in found]


def download(path: S3Path) -> Iterator[bytes]:
    """Yield the bytes of an object."""
    with (
        _explained(f"cannot read {path}"),
        closing(_client()) as client,
        closing(client.get_object(**path.address)["Body"]) as body,
    ):
        yield from body.iter_chunks(READ_BYTES)


class _Upload:
    """A multipart upload. It holds one part in memory."""

    def __init__(self, path: S3Path) -> None:
        self._failure = f"cannot write {path}"
        with _explained(self._failure):
            self._client = _client()
            begun = self._client.create_multipart_upload(**path.address)
        self._address = path.address | {"UploadId": begun["UploadId"]}
        self._parts: list[dict[str, object]] = []
        self._rest = bytearray()
        self._size = 0
        self._is_committed = False

    def add(self, part: bytes) -> None:
        self._rest += part
        # Some stores demand that all parts but the last have exactly the same size.
        while len(self._rest) > (size := PART_BYTES << len(self._parts) // PARTS_OF_ONE_SIZE):
            self._send(size)

    def commit(self) -> int:
        self._send(len(self._rest))
        with _explained(self._failure):
            parts = {"Parts": self._parts}
            self._client.complete_multipart_upload(**self._address, MultipartUpload=parts)
        self._is_committed = True
        return self._size

    def discard(self) -> None:
        # The error that ended the upload is the one to report.
        with suppress(StorageError), _explained(self._failure), closing(self._client):
            if not self._is_committed:
                self._client.abort_multipart_upload(**self._address)

    def _send(self, size: int) -> None:
        content, number = bytes(memoryview(self._rest)[:size]), len(self._parts) + 1
        del self._rest[:size]
        digest = base64.b64encode(hashlib.md5(content, usedforsecurity=False).digest()).decode()
        with _explained(self._failure):
            sent = self._client.upload_part(
                **self._address, PartNumber=number, Body=content, ContentMD5=digest
            )
        self._parts.append({"PartNumber": number, "ETag": sent["ETag"]})
        self._size += size


def _client() -> Any:
    """A new client, so that changed files with credentials take effect without a restart."""
    import boto3  # noqa: PLC0415 - It is optional, and slow to import.
    from botocore.config import Config  # noqa: PLC0415

    for name in ("boto3", "botocore"):  # Their other records contain tokens and signatures.
        logging.getLogger(name).setLevel(logging.ERROR)
    config = Config(
        connect_timeout=CONNECT_SECONDS,
        read_timeout=SILENCE_SECONDS,
        retries={"mode": "standard", "total_max_attempts": ATTEMPTS},
        # Many stores lack Amazon's newer checksums. All of them check Content-MD5.
        request_checksum_calculation="when_required",
        response_checksum_validation="when_required",
    )
    return boto3.Session().client("s3", config=config)


@contextmanager
def _explained(failure: str) -> Iterator[None]:
    from botocore import exceptions  # noqa: PLC0415 - As above.

    try:
        yield
    except exceptions.ClientError as error:
        code, message = (error.response.get("Error", {}).get(key) for key in ("Code", "Message"))
        raise StorageError(f"{failure}: {_REASONS.get(code) or f'{message} ({code})'}") from None
    except (exceptions.BotoCoreError, ValueError) as error:  # The latter is for a bad endpoint.
        reason = _LOGIN.sub("", " ".join(str(error).split()))
        if "Invalid header value" in reason:  # The rest of the message has the value.
            reason = "the credentials contain a line break or another invalid character"
        raise StorageError(f"{failure}: {reason}") from None
