"""Findings are grouped, and their number is bounded."""

import pytest

from quorate.cli.checking.findings import EXAMPLES_MAX, GROUPS_MAX, Finding, Findings

pytestmark = pytest.mark.slow


def test_texts_that_differ_only_in_values_share_a_group():
    findings = Findings()

    for name in "abcde":
        text = f"order must be Order, not {{'who': {name!r}}}: cents: Field required"
        findings.add([Finding("misfit", text)] * 2, "order", "task", name)

    (group,) = findings.groups()
    assert (group.count, group.examples) == (5, list("abcde")[:EXAMPLES_MAX])


def test_countless_texts_make_a_bounded_number_of_groups():
    findings = Findings()

    for length in range(1, 100):
        findings.add([Finding("stops", "x" * length)], "order", "task", "id")

    assert len(findings.groups()) == GROUPS_MAX + 1
    assert sum(each.count for each in findings.groups()) == 99
