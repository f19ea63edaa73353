"""Real S3 servers on loopback: SeaweedFS and MinIO, which `scripts/install-programs` installs."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path
from typing import ClassVar

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

BUCKET = "backups"
PORTS = 8
START_SECONDS = 120
ACCESS_KEY, SECRET_KEY = "local-access-key", "local-secret-key"


def program(name):
    """The path of a program of the system or of the virtual environment, or None."""
    return shutil.which(name) or shutil.which(name, path=Path(sys.prefix, "programs"))


def variables_for(endpoint):
    """With these, boto3 uses only *endpoint*, and looks for credentials nowhere else."""
    return {
        "AWS_ENDPOINT_URL": endpoint,
        "AWS_ENDPOINT_URL_S3": endpoint,
        "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": "false",
        "AWS_ACCESS_KEY_ID": ACCESS_KEY,
        "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
        "AWS_SESSION_TOKEN": "",
        "AWS_REGION": "us-east-1",
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "no_proxy": "127.0.0.1",
    }


class S3Server:
    """SeaweedFS. It runs during the `with` block, and has the bucket `BUCKET`."""

    PROGRAM = "weed"
    SETTINGS: ClassVar = {}

    def __init__(self, directory, ports):
        self._directory = directory
        self._ports = list(ports)[:PORTS]
        self._process = None
        endpoint = f"http://127.0.0.1:{self._ports[0]}"
        self.variables = variables_for(endpoint)
        self.client = boto3.Session(ACCESS_KEY, SECRET_KEY, region_name="us-east-1").client(
            "s3",
            endpoint_url=endpoint,
            config=Config(retries={"total_max_attempts": 1}, proxies={}, defaults_mode="legacy"),
        )

    def __enter__(self):
        self._directory.mkdir(exist_ok=True)
        keys = [{"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}]
        user = {"name": "test", "credentials": keys, "actions": ["Admin"]}
        (self._directory / "users.json").write_text(json.dumps({"identities": [user]}))
        try:
            self.start()
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *_):
        self.client.close()
        self.kill()

    def start(self):
        """Start the server, or start it again, and wait until it stores objects."""
        with (self._directory / "log").open("a") as log:
            self._process = subprocess.Popen(
                [program(self.PROGRAM), "server", *self._options()],
                cwd=self._directory,
                env=os.environ | self.SETTINGS,
                stdout=log,
                stderr=log,
            )
        deadline = time.monotonic() + START_SECONDS
        while not self._stores():
            if self._process.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError((self._directory / "log").read_text()[-3_000:])
            time.sleep(0.1)

    def kill(self):
        """End the server with SIGKILL."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
        for port in self._ports:  # SeaweedFS has no option for the place of these sockets.
            for left in Path("/tmp").glob(f"seaweedfs-*-grpc-{port}.sock"):  # noqa: S108
                left.unlink(missing_ok=True)

    def objects(self, folder):
        """The size of each object in *folder*, by its name."""
        found = self.client.list_objects_v2(Bucket=BUCKET, Prefix=f"{folder}/").get("Contents", ())
        return {each["Key"].removeprefix(f"{folder}/"): each["Size"] for each in found}

    def uploads(self, folder):
        """How many parts each unfinished upload in *folder* has, by its name."""
        listed = self.client.list_multipart_uploads(Bucket=BUCKET)  # MinIO takes no prefix.
        found = {}
        for upload in listed.get("Uploads", ()):
            if not upload["Key"].startswith(f"{folder}/"):
                continue
            address = {"Bucket": BUCKET, "Key": upload["Key"], "UploadId": upload["UploadId"]}
            with contextlib.suppress(ClientError):  # It has ended meanwhile.
                parts = self.client.list_parts(**address).get("Parts", ())
                found[upload["Key"].removeprefix(f"{folder}/")] = len(parts)
        return found

    def _options(self):
        parts = ("s3", "master", "volume", "filer")
        names = [f"{part}.{port}" for part in parts for port in ("port", "port.grpc")]
        options = [f"-{name}={port}" for name, port in zip(names, self._ports, strict=True)]
        options += [
            "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-dir=.",
            "-s3", "-s3.config=users.json", "-s3.port.iceberg=0",
            "-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock",
            "-volume.max=100", "-master.volumeSizeLimitMB=1024",
            "-master.raftHashicorp", "-master.electionTimeout=1s",  # It then starts sooner.
        ]  # fmt: skip
        return options

    def _stores(self):
        try:
            if not self.client.list_buckets()["Buckets"]:
                self.client.create_bucket(Bucket=BUCKET)
            self.client.put_object(Bucket=BUCKET, Key="ready", Body=bytes(10_000))
        except (BotoCoreError, ClientError):
            return False
        return True


class MinioServer(S3Server):
    """MinIO, with the same interface."""

    PROGRAM = "minio"
    SETTINGS: ClassVar = {
        "MINIO_ROOT_USER": ACCESS_KEY,
        "MINIO_ROOT_PASSWORD": SECRET_KEY,
        "MINIO_BROWSER": "off",
        "MINIO_UPDATE": "off",  # Otherwise it asks its maker for a newer version.
    }

    def _options(self):
        return [f"--address=127.0.0.1:{self._ports[0]}", "--certs-dir=certs", "data"]
