"""The socket between the `quorate lab` commands and the running lab."""

import asyncio
from tempfile import TemporaryDirectory

import pytest

from quorate.chaos.lab.undo_journal import STATE_VARIABLE
from quorate.chaos.lab_command.connection import listening, send, single_lab_lock
from quorate.chaos.lab_command.orders import Order


@pytest.mark.parametrize("kind", [OSError, ValueError, KeyError])
async def test_an_unexpected_error_reaches_the_user_and_the_log(monkeypatch, caplog, kind):
    async def fail(_order):
        raise kind("no space left")

    with TemporaryDirectory() as state:  # A socket's path must be short.
        monkeypatch.setenv(STATE_VARIABLE, state)
        with single_lab_lock():
            async with listening(fail):
                answer = await asyncio.to_thread(send, Order("damage", ["node1"]))

    assert answer["error"].startswith(f"`quorate lab damage` failed: {kind.__name__}: ")
    assert "no space left" in answer["error"]
    assert "Traceback" in caplog.text
