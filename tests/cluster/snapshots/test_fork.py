"""The process that writes snapshots and backups."""

from __future__ import annotations

import asyncio
import errno
import os

import pytest

from quorate.base.errors import StorageError
from quorate.base.system import fork
from quorate.cluster.snapshots.fork import UNPACED_SECONDS, Pace


async def test_a_failed_write_is_reported_with_its_reason() -> None:
    def write() -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with pytest.raises(StorageError, match="cannot write the file: No space left on device"):
        await fork.run(write, what="the file")


async def test_any_other_failure_is_reported_with_the_exit_status() -> None:
    def write() -> None:
        os._exit(3)

    with pytest.raises(StorageError, match="exited with status 3"):
        await fork.run(write, what="the file")


async def test_a_child_pauses_only_after_it_has_used_more_than_its_share() -> None:
    pace = Pace()

    def check() -> None:
        assert not pace.is_over_budget(UNPACED_SECONDS)
        assert pace.is_over_budget(3_600)

    await fork.run(check, what="the file")


def test_the_parent_never_pauses() -> None:
    assert not Pace().is_over_budget(3_600)


async def test_the_parent_can_hurry_a_child_that_already_runs() -> None:
    pace = Pace()

    def wait() -> None:
        while pace.is_over_budget(3_600):
            os.sched_yield()

    asyncio.get_running_loop().call_soon(pace.hurry)  # This runs after the fork.

    async with asyncio.timeout(30):
        await fork.run(wait, what="the file")
