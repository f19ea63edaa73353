"""Crash tests tell broken handlers from right ones, and show the line that explains the fault."""

import pytest

from tests.manual.pages import ROOT
from tests.testing.crashes import pairs
from tests.testing.crashes.running import run_pytest

pytestmark = pytest.mark.long


def test_each_broken_handler_fails_at_its_line_and_each_right_one_passes():
    cases = ROOT / "tests/testing/crashes/cases_of_pairs.py"

    found = run_pytest(ROOT, str(cases), "--config-file=/dev/null", "--noconftest", "--rootdir=.")

    errors = {name.partition("[")[2][:-1]: error for name, error in found.errors.items()}
    assert len(errors) == 18, found.output
    for broken, right, *_ in (*pairs.PAIRS, *pairs.SAGAS):
        assert f"# Shown for {broken.__name__}." in (errors[broken.__name__] or ""), found.output
        assert errors[right.__name__] is None, found.output
