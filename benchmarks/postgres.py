"""A PostgreSQL server of one's own, for benchmarks and tests."""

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
def postgres(port: int, *settings: str, password: str | None = None) -> Iterator[str]:
    """Run a new server, and yield its URL for SQLAlchemy. A setting is like `--fsync=off`."""
    with new_data(password) as data, serving(data, port, *settings):
        user = "test" if password is None else f"test:{password}"
        yield f"postgresql+psycopg://{user}@127.0.0.1:{port}/postgres"


@contextmanager
def new_data(password: str | None = None) -> Iterator[Path]:
    """Yield a new data directory, which has the user `test`."""
    with tempfile.TemporaryDirectory(prefix="quorate-postgres-") as home:
        options, data = _process_options(Path(home)), Path(home, "data")
        if "user" in options:
            shutil.chown(home, options["user"])
        create = [_program("initdb"), "--no-sync", "-U", "test", "-E", "UTF8", data]
        if password is None:
            create += ["-A", "trust"]
        else:
            Path(home, "password").write_text(password)
            create += ["-A", "scram-sha-256", "--pwfile", "password"]
        subprocess.run(create, check=True, stdout=subprocess.DEVNULL, **options)
        yield data


@contextmanager
def serving(data: Path, port: int, *settings: str) -> Iterator[None]:
    """Run a server on the directory *data*."""
    serve = [_program("postgres"), "-D", data, "-h", "127.0.0.1", "-p", str(port), "-k", ""]
    options = {**_process_options(data), "stderr": subprocess.PIPE, "text": True}
    with subprocess.Popen([*serve, *settings], **options) as server:
        try:
            assert server.stderr is not None
            assert any(_READY in line for line in server.stderr), "PostgreSQL did not start"
            threading.Thread(target=server.stderr.read, daemon=True).start()
            yield
        finally:
            server.send_signal(signal.SIGINT)  # Do not wait for clients.
            server.wait()


def _program(name: str) -> Path:
    directory = programs()
    assert directory is not None, "PostgreSQL is not installed"
    return directory / name


def _process_options(directory: Path) -> dict[str, Any]:
    options = {"cwd": directory, "env": {"LC_ALL": "C"}}
    return options | ({"user": "nobody"} if os.geteuid() == 0 else {})  # It refuses to run as root.
