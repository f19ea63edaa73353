"""A PostgreSQL server of one's own, for the outbox's benchmark and tests."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

_READY = "ready to accept connections"


def programs() -> Path | None:
    """The directory of PostgreSQL's server programs. Debian keeps them out of `PATH`."""
    found = shutil.which("initdb") or max(
        Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None
    )
    return None if found is None else Path(found).resolve().parent


@contextmanager
def postgres(port: int) -> Iterator[str]:
    """Run a new server with its default settings, and yield its URL for SQLAlchemy."""
    directory = programs()
    assert directory is not None, "PostgreSQL is not installed"
    with tempfile.TemporaryDirectory(prefix="quorate-postgres-") as data:
        options: dict[str, Any] = {"cwd": data, "env": {"LC_ALL": "C"}}
        if os.geteuid() == 0:  # PostgreSQL refuses to run as root.
            shutil.chown(data, "nobody")
            options["user"] = "nobody"
        create = [
            directory / "initdb",
            "--no-sync",
            "-A",
            "trust",
            "-U",
            "test",
            "-E",
            "UTF8",
            data,
        ]
        subprocess.run(create, check=True, stdout=subprocess.DEVNULL, **options)
        serve = [directory / "postgres", "-D", data, "-h", "127.0.0.1", "-p", str(port), "-k", ""]
        with subprocess.Popen(serve, stderr=subprocess.PIPE, text=True, **options) as server:
            try:
                assert server.stderr is not None
                assert any(_READY in line for line in server.stderr), "PostgreSQL did not start"
                threading.Thread(target=server.stderr.read, daemon=True).start()
                yield f"postgresql+psycopg://test@127.0.0.1:{port}/postgres"
            finally:
                server.send_signal(signal.SIGINT)  # Do not wait for clients.
                server.wait()
