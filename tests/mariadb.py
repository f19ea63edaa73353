"""A MariaDB server of one's own, for the tests of the outbox."""

import getpass
import os
import shutil
import subprocess
import tempfile
import threading
from contextlib import contextmanager

import pymysql
import pytest

LOGGING_STATEMENTS = {"init_command": "SET binlog_format = STATEMENT"}  # For `pymysql.connect`.


@contextmanager
def mariadb(port):
    """Run a new server with the empty database `shop`, and yield its URL for SQLAlchemy."""
    program = shutil.which("mariadbd", path=f"{os.environ['PATH']}:/usr/sbin")
    if program is None:
        pytest.skip("MariaDB is not installed")
    with tempfile.TemporaryDirectory(prefix="quorate-mariadb-") as data:
        serve = [
            *(program, "--no-defaults", f"--datadir={data}", f"--user={getpass.getuser()}"),
            *("--bind-address=127.0.0.1", f"--port={port}", f"--socket={data}/socket"),
            "--skip-grant-tables",  # So it needs no system tables.
            "--log-bin=binlog",  # So that a session's `binlog_format` has an effect.
            "--character-set-server=utf8mb4",
            "--innodb-lock-wait-timeout=3600",  # A test that waits for a lock must fail.
        ]
        with subprocess.Popen(serve, stderr=subprocess.PIPE, text=True) as server:
            try:
                assert any("ready for connections" in line for line in server.stderr)
                threading.Thread(target=server.stderr.read, daemon=True).start()
                with pymysql.connect(host="127.0.0.1", port=port, user="test") as connection:
                    connection.query("CREATE DATABASE shop")
                yield f"mysql+pymysql://test@127.0.0.1:{port}/shop"
            finally:
                server.kill()
