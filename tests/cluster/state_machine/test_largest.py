"""Generated commands with all sizes up to the API's limits, under the product's real limits."""

import random

import pytest

from quorate.base.backups import body_frames
from quorate.cluster import codec
from quorate.cluster.state_machine.archive.records import ArchiveSettings
from quorate.cluster.state_machine.disk.part import SetDiskQuota
from tests.cluster.state_machine.archive.test_sizes import Measuring
from tests.cluster.state_machine.workload import largest_commands
from tests.seeds import SEED

# The limits of the manual. They are not imported, so that the product cannot move them.
FRAME_BYTES = 64 << 20
COMMAND_BYTES = 48 << 20
QUOTA_BYTES = 600 << 20


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(0, marks=pytest.mark.slow),
        *(pytest.param(SEED + number, marks=pytest.mark.search) for number in range(1, 5)),
    ],
)
def test_no_frame_entry_or_disk_is_exceeded(seed):
    driver = Measuring(ArchiveSettings(after_ms=0, rewrite_ms=1_000), rules=5)
    driver.do(SetDiskQuota("n1", QUOTA_BYTES))
    driver.worker(slots=2)

    for command in largest_commands(random.Random(seed), driver.machine, rounds=3):
        driver.do(command)
        driver.after(400)

    frames = list(codec.dump_state_machine(driver.machine))  # They carry all live bodies.
    state_bytes = sum(len(each) for each in frames if body_frames.is_section(each))
    assert driver.archive.newest_block > 0
    assert max(map(len, frames)) <= FRAME_BYTES
    assert driver.largest <= COMMAND_BYTES
    assert sum(map(len, frames)) + state_bytes <= QUOTA_BYTES // 2
