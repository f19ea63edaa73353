"""Single quotes in a command line of Windows. `on_windows/clients.py` types some into cmd.exe."""

from subprocess import list2cmdline

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.cluster.system.shells import with_double_quotes


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("""submit t '{"a": "b c"}' --wait""", r'submit t "{\"a\": \"b c\"}" --wait'),
        ("worker 'shop.*' ''", 'worker shop.* ""'),
        (r"up --data='C:\my data\'", r'up "--data=C:\my data\\"'),
    ],
)
def test_a_word_in_single_quotes_stays_whole(typed, meant):
    assert with_double_quotes(typed) == meant


@given(st.lists(st.text("a '\"\\").filter(lambda word: " " in word or word[:1] != "'")))
def test_apostrophes_inside_words_and_inside_double_quotes_are_kept(words):
    line = list2cmdline(words)

    assert with_double_quotes(line) == line
