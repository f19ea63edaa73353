"""The default limit for the memory that tasks use."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from quorate.cluster.system.limits import memory_bytes
from quorate.node.memory import DEFAULT_BYTES_CAP, memory_bytes_default

MACHINE_BYTES = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")


UNIT = "system.slice/quorate-node.service"


@pytest.mark.parametrize(
    ("groups", "limits", "expected"),
    [
        (f"0::/{UNIT}", {f"{UNIT}/memory.max": "268435456"}, 268_435_456),
        (
            f"0::/{UNIT}",
            {f"{UNIT}/memory.max": "max", "system.slice/memory.max": "134217728"},
            134_217_728,
        ),
        ("0::/", {"memory.max": "268435456"}, 268_435_456),  # A container.
        ("0::/", {"memory.max": "max"}, MACHINE_BYTES),
        (
            f"5:cpu:/\n4:memory:/{UNIT}\n0::/{UNIT}",
            {f"memory/{UNIT}/memory.limit_in_bytes": "268435456"},
            268_435_456,
        ),
        (
            # Inside a container, the cgroup path may be the one from the host.
            "4:memory:/docker/1a2b",
            {"memory/memory.limit_in_bytes": "268435456"},
            268_435_456,
        ),
        ("4:memory:/", {"memory/memory.limit_in_bytes": "9223372036854771712"}, MACHINE_BYTES),
    ],
)
def test_the_lowest_limit_of_the_control_groups_counts(
    tmp_path: Path, groups: str, limits: dict[str, str], expected: int
) -> None:
    files = {"proc/self/cgroup": groups}
    files |= {f"sys/fs/cgroup/{name}": limit for name, limit in limits.items()}
    for name, content in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(content + "\n")

    assert memory_bytes(tmp_path) == expected


def test_a_host_without_control_groups_has_its_own_memory(tmp_path: Path) -> None:
    assert memory_bytes(tmp_path) == MACHINE_BYTES


def test_nodes_of_one_machine_share_what_one_would_have() -> None:
    assert memory_bytes_default() <= min(MACHINE_BYTES // 3, DEFAULT_BYTES_CAP)
    assert memory_bytes_default(nodes=1_000) == memory_bytes() // 3_000
