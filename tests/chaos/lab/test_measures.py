"""Measurements of a history: gaps between acknowledgements, outages, and the slowest answer."""

from __future__ import annotations

from typing import Any

from quorate.chaos.lab.history import (
    Gap,
    Row,
    Type,
    longest_gap,
    longest_outage,
    outage,
    slowest,
)


def row(invoked: float, returned: float, **changes: Any) -> Row:
    asked = Row("client", "submit", {"id": "t"}, "r", invoked, returned, Type.OK)
    return asked._replace(**changes)


def test_the_longest_gap_is_between_two_acknowledgements() -> None:
    rows = [row(0, 1.0), row(1, 1.5), row(1.4, 4.0), row(4, 5.0)]

    assert longest_gap(rows, 0.0, 6.0) == Gap(1.5, 2.5)


def test_a_gap_may_be_at_either_end() -> None:
    assert longest_gap([row(0, 5.0)], 0.0, 6.0) == Gap(0.0, 5.0)
    assert longest_gap([row(0, 1.0)], 0.0, 6.0) == Gap(1.0, 5.0)


def test_what_was_refused_or_read_ends_no_gap() -> None:
    rows = [row(0, 1.0, type=Type.FAIL), row(0, 2.0, f="task"), row(0, 3.0, type=Type.INFO)]

    assert longest_gap(rows, 0.0, 6.0) == Gap(0.0, 6.0)


def test_a_request_that_its_client_abandons_begins_no_outage() -> None:
    rows = [row(0.5, 1.0), row(2.0, 2.25, type=Type.INFO, value="abandoned"), row(20.0, 20.25)]

    assert longest_outage(rows) == Gap(0.5, 0.5)


def test_any_acknowledged_write_ends_an_outage() -> None:
    rows = [row(1.0, 1.5, type=Type.FAIL), row(3.5, 4.0, f="complete"), row(20.0, 20.25)]

    assert longest_outage(rows) == Gap(1.0, 3.0)


def test_the_longest_outage_leaves_out_the_time_in_which_no_client_tried() -> None:
    failed = [row(at, at + 0.1, type=Type.FAIL) for at in (2.0, 2.4, 2.8)]
    rows = [row(0, 1.0), *failed, row(3.0, 3.5), row(9.0, 9.1)]

    assert longest_outage(rows) == Gap(2.0, 1.5)


def test_an_outage_continues_while_clients_pause_after_a_failure() -> None:
    rows = [row(0, 1.0), row(2.0, 7.0, type=Type.FAIL), row(16.0, 16.5)]

    assert longest_outage(rows) == Gap(2.0, 14.5)


def test_a_client_that_never_gets_an_answer_counts_as_waiting() -> None:
    rows = [row(0, 1.0), row(2.0, float("inf"), type=Type.INFO), row(4.0, 6.0)]

    assert longest_outage(rows) == Gap(2.0, 4.0)
    assert longest_outage([]) is None


def test_an_outage_ends_with_an_answer_to_what_began_in_it() -> None:
    rows = [row(0.9, 1.1), row(1.2, 3.0), row(2.0, 3.5)]

    assert outage(rows, 1.0) == 2.0


def test_an_outage_without_an_answer_has_no_end() -> None:
    assert outage([row(0, 0.5)], 1.0) == float("inf")


def test_the_slowest_answer_counts_whatever_it_was() -> None:
    assert slowest([row(0, 1.0), row(1, 4.0, type=Type.FAIL)]) == 3.0
    assert slowest([]) == 0.0
