"""What the tests need to follow a page as its reader does."""

import shlex
import subprocess
import sys
from pathlib import Path

from quorate import task
from tests.manual.pages import code, session


def echoing(*names):
    def echo(value: str) -> str:
        return value

    return {name: task(name)(echo) for name in names}


def follow_sessions(page, command_line, *, url="", more=()):
    """Type the commands of the page's `console` blocks, and compare their output."""
    path = f"{Path(sys.executable).parent}:{command_line.environment['PATH']}"
    for command, expected in session("".join(code(page, "console"))):
        ended = subprocess.run(
            [*shlex.split(command.replace("http://localhost:5000", url)), *more],
            cwd=command_line.directory,
            env=command_line.environment | {"PATH": path, "QUORATE_URL": url},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        assert expected.search(ended.stdout + ended.stderr), ended
