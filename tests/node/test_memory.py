"""The default memory quota, and the buffers that fit a quota."""

from __future__ import annotations

import os
import platform
import re
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from quorate.base.system.limits import memory_bytes
from quorate.client.client import Client
from quorate.cluster.settings import ReplicaSettings
from quorate.node.memory import memory_bytes_default, needed_bytes, quota_within, with_buffers
from quorate.node.sizes import parse_size
from tests.conftest import StartCluster
from tests.manual.pages import prose
from tests.waiting import wait_until

MIB = 1 << 20
SIZING = "docs/operating/sizing.md"
BUFFERS = (
    *("body_cache_bytes", "pack_bytes", "kept_events", "segment_bytes"),
    *("snapshot_bytes", "snapshot_entries", "tail_bytes", "tail_entries"),
)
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
        (
            # As on ECS, the limit is that of a parent, which the container does not see.
            "4:memory:/ecs/task/container",
            {
                "memory/memory.limit_in_bytes": "9223372036854771712",
                "memory/memory.stat": "cache 4096\nhierarchical_memory_limit 268435456\nrss 1",
            },
            268_435_456,
        ),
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


def test_nodes_of_one_machine_share_its_memory() -> None:
    assert memory_bytes_default(nodes=7) == quota_within(memory_bytes() // 7)


@pytest.mark.parametrize("host_mib", [181, 256, 512, 739, 740, 741, 1_024, 4_096, 12_000])
def test_the_default_is_the_largest_quota_that_fits_when_it_is_full(host_mib: int) -> None:
    quota = quota_within(host_mib * MIB)

    assert needed_bytes(quota, state_bytes=quota) <= host_mib * MIB
    assert needed_bytes(quota + 1, state_bytes=quota + 1) > host_mib * MIB


def test_the_default_is_between_16_mib_and_4_gib() -> None:
    assert (quota_within(64 * MIB), quota_within(1 << 40)) == (16 * MIB, 4 << 30)


def settings_with(quota: int | None, **others: Any) -> ReplicaSettings:
    return ReplicaSettings(
        node_id="a", members={}, data=Path(), http="", memory_bytes_max=quota, **others
    )


@pytest.mark.parametrize("quota", [None, 128 * MIB, 4 << 30])
def test_a_large_quota_changes_no_buffer(quota: int | None) -> None:
    settings = settings_with(quota, snapshot_bytes=1 << 30)

    assert with_buffers(settings) == settings


@pytest.mark.parametrize(("quota_mib", "divisor"), [(64, 2), (16, 8), (1, 8)])
def test_all_buffers_shrink_with_the_quota_down_to_16_mib(quota_mib: int, divisor: int) -> None:
    full = settings_with(quota_mib * MIB)

    assert with_buffers(full) == replace(
        full, **{name: getattr(full, name) // divisor for name in BUFFERS}
    )


def test_a_smaller_size_that_was_given_stays() -> None:
    assert with_buffers(settings_with(16 * MIB, snapshot_bytes=1_000)).snapshot_bytes == 1_000


def test_sizing_has_the_default_quotas() -> None:
    rows = re.findall(r"^\| (\d+ [MG]iB) \| ([\d,]+) MiB \|$", prose(SIZING), re.MULTILINE)

    assert rows
    for host, quota in rows:
        assert f"{quota_within(parse_size(host)) // MIB:,}" == quota


def test_sizing_has_the_memory_of_a_node() -> None:
    small, large = (needed_bytes(each, state_bytes=each) // MIB for each in (16 * MIB, 1 << 30))

    assert f"| **a node** | | {small:,} MiB | {large:,} MiB |" in prose(SIZING)


@pytest.mark.long
async def test_a_node_with_a_small_quota_writes_its_bodies_early(
    start_cluster: StartCluster,
) -> None:
    cluster = await start_cluster(nodes=1, workers=0, memory_bytes_max=16 * MIB)

    async with Client(cluster.urls) as client:
        for _ in range(3):
            await client.submit("echo", os.urandom(900_000))

    async def packs() -> list[Path]:
        return list(cluster.settings.data.rglob("*.pack"))

    await wait_until(packs, what="a pack", timeout_seconds=30)


ALLOCATING_THREAD = """
import ctypes, threading
from quorate.base.system.allocator import share_one_heap

share_one_heap()
thread = threading.Thread(target=bytes, args=(10_000,))
thread.start()
thread.join()
ctypes.CDLL(None).malloc_stats()
"""


@pytest.mark.long
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="other allocators are not tuned")
def test_threads_share_one_heap() -> None:
    command = [sys.executable, "-c", ALLOCATING_THREAD]

    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)

    assert done.stderr.count("Arena") == 1
