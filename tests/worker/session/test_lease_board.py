"""The lease tokens that a worker shares with its heartbeat process."""

import os
from contextlib import closing

from quorate.worker.session.heartbeat_process import TOKEN_FORMAT
from quorate.worker.session.lease_board import TOKENS_MAX, LeaseBoard


def test_tokens_are_shared_on_a_python_without_memory_files(monkeypatch):
    monkeypatch.delattr(os, "memfd_create", raising=False)

    with closing(LeaseBoard()) as board:
        board.add(41)
        shared = os.pread(board.descriptor, 8 * TOKENS_MAX, 0)

    assert set(memoryview(shared).cast(TOKEN_FORMAT)) == {0, 41}


def test_a_token_that_was_added_twice_is_discarded_at_once():
    with closing(LeaseBoard()) as board:
        board.add(41)
        board.add(41)
        board.discard(41)

        assert not any(board.memory[:])
