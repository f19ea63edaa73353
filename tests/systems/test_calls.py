"""Calls that depend on the system stand in `quorate/base/system`."""

import re
import subprocess
import sys

import pytest

from tests.manual.pages import ROOT

DEPENDENT = re.compile(
    r"\bsys\.platform\b|\bos\.(name|uname)\b|\bplatform\.system\b|\bCDLL\b|[\"']/?(proc|sys)/"
    r"|^\s*(import|from) (fcntl|resource|pwd|grp|termios|msvcrt|winreg)\b"
    r"|\b(has|get)attr\((os|signal|time|select),",
    re.MULTILINE,
)
ONLY_LINUX = {"chaos/targets/network_namespaces.py"}  # Elsewhere, it uses a container instead.
# The code that may use what Linux and macOS have in common, because Windows never runs those lines.
POSIX = ("chaos/",)


@pytest.mark.scan
def test_no_other_module_asks_for_the_system():
    asking = {
        path.resolve().relative_to(ROOT).as_posix()
        for folder in ("quorate", "cluster", "gateway", "node", "chaos")
        for path in (ROOT / folder).rglob("*.py")
        if DEPENDENT.search(path.read_text())
    }

    assert {path for path in asking if not path.startswith("quorate/base/system/")} == ONLY_LINUX


@pytest.mark.long
@pytest.mark.parametrize(("system", "exempt"), [("darwin", ()), ("win32", POSIX)])
def test_mypy_finds_no_call_that_the_system_lacks(system, exempt):
    options = ("--platform", system, "--cache-dir", f".mypy_cache/{system}")

    done = subprocess.run(
        [sys.executable, "-m", "mypy", *options],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )

    *errors, summary = (line.removeprefix("quorate/") for line in done.stdout.splitlines())
    assert "source files" in summary
    assert [line for line in errors if not line.startswith(exempt)] == []
