"""Which errors have the same pattern."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.cluster.state_machine.records.error_patterns import PATTERN_CHARACTERS_MAX, pattern_of


@pytest.mark.parametrize(
    ("error", "pattern"),
    [
        (None, ""),
        (" \n\t\n", ""),
        ("\n KeyError: 'name' \r\nmore", "KeyError: …"),
        ("no file photo-17.jpg", "no file photo-….jpg"),
        ("can't reach 10.0.0.1:5432 after 3.5s", "can't reach … after …"),
        ("order 7f3c2a11-aaaa-4bcd-8def-0123456789ab is gone", "order … is gone"),
        ("at 2030-01-31T12:00:00.123Z, it's late", "at …, it's late"),
        ("cus_9s6XKz has no card", "… has no card"),
        ("cannot decode b'\\xff' of \"it's\"", "cannot decode b… of …"),
        ("cannot parse '<a>\n</a>' at once", "cannot parse …"),
        ("the users' list is full", "the users' list is full"),
        ("Größe fehlt", "Größe fehlt"),
    ],
)
def test_a_pattern_has_neither_quoted_text_nor_words_with_digits(error, pattern):
    assert pattern_of(error) == pattern


def test_long_errors_differ_only_in_what_varies():
    tail = " was not found" * 30

    assert pattern_of(f"order 7{tail}") == pattern_of(f"order 1234567{tail}")
    assert len(pattern_of(f"order 7{tail}")) <= PATTERN_CHARACTERS_MAX


@given(st.text("ab5_…'\"`-.: \né", max_size=600))
def test_a_pattern_is_its_own_pattern(error):
    assert pattern_of(pattern_of(error)) == pattern_of(error)
