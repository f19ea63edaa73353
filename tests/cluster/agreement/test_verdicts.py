"""What follows from the reports of the nodes."""

from __future__ import annotations

import msgpack
import pytest

from quorate.base.errors import WireError
from quorate.cluster.agreement.verdicts import RUNNING, WHOLE, Report, Verdict, parse_report


def verdict(*rows, members="abc", kind=RUNNING):
    """Each row has one letter for each of the nodes a to e: its hash, or a dot if it has none."""
    marks = {node: {} for node in "abcde"}
    for index, row in enumerate(rows, start=1):
        for node, value in zip(marks, row, strict=False):
            if value != ".":
                marks[node][kind, index, 1] = value.encode()
    return Verdict({node: Report(each) for node, each in marks.items()}, list(members))


def outvoted(found):
    return "".join(node for node in "abcde" if found.against(node))


@pytest.mark.parametrize(
    ("rows", "members", "out", "is_disputed"),
    [
        (["xxx"], "abc", "", False),
        (["xxy"], "abc", "c", False),
        (["xy."], "abc", "", True),
        (["xyz"], "abc", "", True),
        (["x..", ".y.", "..z"], "abc", "", False),
        (["xy.", "xyx"], "abc", "b", False),
        (["xy.", "x.x"], "abc", "", False),
        (["x.x", "xy."], "abc", "", True),
        (["xy"], "ab", "", True),
        (["xxyy"], "abcd", "", True),
        (["xxxyy"], "abcde", "de", False),
        (["xy.yy"], "abc", "", True),
        (["xx.y"], "abc", "d", False),
        (["x..y"], "abc", "", False),
    ],
)
def test_only_a_majority_of_the_members_outvotes_a_node(rows, members, out, is_disputed):
    found = verdict(*rows, members=members)

    assert outvoted(found) == out
    assert (found.dispute() is not None) is is_disputed


def test_a_node_is_confirmed_up_to_the_last_entry_on_which_a_majority_agrees_with_it():
    found = verdict("xx.", "xx.", "x..")

    assert [found.confirms("a", index) for index in (1, 2, 3)] == [True, True, False]
    assert not found.confirms("c", 1)


def test_a_node_whose_whole_state_is_outvoted_is_not_confirmed():
    running, whole = (RUNNING, 2, 1), (WHOLE, 1, 1)
    reports = {
        node: Report({running: b"x", whole: value.encode()})
        for node, value in zip("abc", "yxx", strict=True)
    }

    found = Verdict(reports, ["a", "b", "c"])

    assert (found.confirms("a", 1), found.confirms("b", 1)) == (False, True)


def test_entries_of_different_terms_are_not_compared():
    reports = {node: Report({(RUNNING, 1, 1): b"x"}) for node in "ab"}

    found = Verdict(reports | {"c": Report({(RUNNING, 1, 2): b"y"})}, ["a", "b", "c"])

    assert not outvoted(found)


def test_a_report_arrives_as_it_was_sent_and_may_get_more_fields():
    report = Report({(WHOLE, 7, 2): b"x"}, is_out=True, wanted_index=9)

    assert parse_report(msgpack.unpackb(msgpack.packb([*report.serialize(), "new"]))) == report


@pytest.mark.parametrize("content", [None, [], [[], 1, 0], [[["a", 1, 1]], False, 0]])
def test_an_invalid_report_is_refused(content):
    with pytest.raises(WireError, match="invalid"):
        parse_report(content)
