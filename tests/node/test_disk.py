"""A node's disk quota: how it is written, measured, remembered and divided."""

import shutil

import pytest

from quorate.base.errors import ConfigurationError
from quorate.cluster.raft.storage import ReadOnlyDirectory
from quorate.cluster.settings import LOG_BYTES, ReplicaSettings
from quorate.node.disk import DEFAULT, DISK_BYTES_MIN, Percent, divided, parse_limit, with_quota

GB = 10**9


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Returns the settings of a node that starts on a disk with these sizes."""
    usage = shutil.disk_usage(tmp_path)

    def started(limit=DEFAULT, *, free=10 * GB, total=100 * GB):
        monkeypatch.setattr(shutil, "disk_usage", lambda _: usage._replace(total=total, free=free))
        return with_quota(ReplicaSettings(node_id="n", members={}, data=tmp_path, http=""), limit)

    return started


def test_the_default_is_four_fifths_of_what_was_free_at_the_first_start(start):
    assert start().disk_bytes_max == 8 * GB
    assert start(free=GB, total=99 * GB).disk_bytes_max == 8 * GB
    assert start(Percent(50), free=GB).disk_bytes_max == 5 * GB
    assert start(20 * GB).disk_bytes_max == 20 * GB


def test_space_that_was_freed_counts_from_the_next_start_on(start):
    start(free=GB)

    assert start().disk_bytes_max == 8 * GB
    assert start(free=GB).disk_bytes_max == 8 * GB


def test_a_percentage_is_a_measurement_and_a_size_is_not(start):
    assert start(Percent(10)).is_disk_measured
    assert not start(GB).is_disk_measured


def test_a_resized_disk_is_measured_again(start):
    start()

    assert start(free=110 * GB, total=200 * GB).disk_bytes_max == 88 * GB


def test_the_files_of_an_upgraded_node_count_as_free(start, tmp_path):
    (tmp_path / "1.log").write_bytes(bytes(1_000))

    assert start().disk_bytes_max == 8 * GB + 800


def test_remembering_adds_no_file_that_a_release_would_see(start, tmp_path):
    start()

    assert ReadOnlyDirectory(tmp_path).names() == []


@pytest.mark.parametrize("damaged", [b"", bytes(4), bytes(30), b"abcd1 2"])
def test_a_damaged_measurement_is_repeated(start, tmp_path, damaged):
    (tmp_path / "lock").write_bytes(damaged)

    assert start().disk_bytes_max == 8 * GB


def test_a_full_disk_gets_the_minimum_and_one_without_a_size_no_real_limit(start):
    assert start(free=0).disk_bytes_max == DISK_BYTES_MIN
    assert start(free=0, total=0).disk_bytes_max > 100_000 * GB


def test_only_a_small_quota_shortens_the_log(start):
    assert start(64 << 20).snapshot_bytes == 4 << 20
    assert start(1 << 30).snapshot_bytes == LOG_BYTES


@pytest.mark.parametrize("written", ["", "0%", "101%", "nan%", "-1", "1000", "10X", "9" * 20])
def test_an_invalid_limit_is_refused_with_the_range(written):
    with pytest.raises(ValueError, match=f"'{written}' is neither a number of bytes from 16777216"):
        parse_limit(written)


def test_nodes_on_one_disk_share_the_limit():
    assert parse_limit(str(divided(DEFAULT, 5))) == Percent(16)
    assert parse_limit(str(divided(3 * GB, 3))) == GB
    with pytest.raises(ConfigurationError, match="3 nodes need at least 50331648"):
        divided(DISK_BYTES_MIN, 3)
