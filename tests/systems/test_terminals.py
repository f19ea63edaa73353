"""Imitations of the terminals of macOS and Windows."""

import os
import subprocess
import sys

import pytest

from quorate.runtime import terminal

# The poll of macOS reports nothing about a terminal.
PRINTS_AFTER_HANG_UP = """
import os, select, sys, types
from quorate.base.system.signals import leave_terminal
select.poll = lambda: types.SimpleNamespace(register=lambda *_: None, poll=lambda _: [])
leave_terminal()
os.write(1, b"open")
sys.stdin.read()
leave_terminal()
print("closed", flush=True)
"""


@pytest.mark.long
def test_print_works_after_the_terminal_is_closed():
    ours, theirs = os.openpty()
    command = [sys.executable, "-c", PRINTS_AFTER_HANG_UP]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=theirs) as process:
        os.close(theirs)
        shown = os.read(ours, 100)

        os.close(ours)

    assert (shown, process.returncode) == (b"open", 0)


@pytest.mark.parametrize(("is_posix", "shown"), [(True, "\x1b[1mID\x1b[0m\n"), (False, "ID\n")])
def test_a_console_of_windows_gets_no_escape_codes(capsys, monkeypatch, is_posix, shown):
    monkeypatch.setattr(terminal, "IS_POSIX", is_posix)
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    monkeypatch.delenv("NO_COLOR", raising=False)

    terminal.echo_heading("ID")

    assert capsys.readouterr().out == shown
