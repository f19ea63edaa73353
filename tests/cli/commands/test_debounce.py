"""`quorate submit --debounce` says what has become of the data."""

import pytest

pytestmark = pytest.mark.slow


def test_a_replacement_is_told_from_a_dropped_submission(quorate_cluster, command_line):
    flags = ("--url", quorate_cluster.url, "--debounce", "900", "--unique-key", "k")

    said = [
        command_line.run("submit", "edit", version, *flags, "--debounce-version", version).stderr
        for version in "231"
    ]

    assert said == [
        "",
        "No new task was added: this one has your data now.\n",
        "Your data was dropped, because this task has newer data.\n",
    ]
