"""No page gets a runbook that no test runs."""

import re
from pathlib import Path

from tests.manual.pages import ROOT
from tests.runbooks.pages import runbooks

# The runbooks that need more than the hosts of `site.py`, each with the file that tests it.
ELSEWHERE = {
    "alerts.md#quoratebodiesmissing": "tests/test_damaged_bodies.py",
}
# These only name a command, or are meant to delete everything.
NO_RUNBOOKS = {"access.md#roles", "kubernetes.md#remove"}


def test_each_runbook_has_a_test():
    tests = "".join(file.read_text() for file in Path(__file__).parent.glob("test_*.py"))
    run_here = set(re.findall(r'runbook\("(\w+\.md#[\w-]+)"\)', tests))

    assert runbooks() - NO_RUNBOOKS == run_here | ELSEWHERE.keys()
    assert [file for file in ELSEWHERE.values() if not (ROOT / file).is_file()] == []
