"""No page gets a runbook that no test runs."""

import re
from pathlib import Path

import pytest

from tests.runbooks.pages import FOLDER, runbooks

pytestmark = pytest.mark.scan

# These only name a command, or are meant to delete everything.
NO_RUNBOOKS = {
    "access.md#roles",
    "audit.md#what-is-recorded",
    "disaster-recovery.md#a-majority-is-lost",
    "disaster-recovery.md#check-the-unfinished-workflows",  # See `test_restored_workflows.py`.
    "distance.md#where-to-put-the-leader",
    "kubernetes.md#uninstall",
    "single-server.md#backups",  # These two are in `tests/docker/test_single_server.py`.
    "single-server.md#grow-to-three-nodes",
    "troubleshooting.md#other-questions",
    "upgrading.md#from-0100-or-older",  # See `tests/upgrade/test_stopped_clusters.py`.
}


def test_each_runbook_has_a_test():
    tests = "".join(file.read_text() for file in Path(__file__).parent.glob("*.py"))
    run_here = set(re.findall(r'runbook\("([\w-]+\.md#[\w-]+)"\)', tests))

    assert runbooks() - NO_RUNBOOKS == run_here


def test_each_secret_is_made_in_the_namespace_of_the_cluster():
    pages = "".join(page.read_text() for page in FOLDER.glob("*.md"))

    commands = re.findall(r"kubectl .*create secret .*", pages)

    assert commands
    assert [each for each in commands if " -n quorate " not in each] == []
