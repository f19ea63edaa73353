"""Quotes and comments in a command line of Windows. `on_windows/clients.py` types some quotes."""

import re
from subprocess import list2cmdline

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.base.system.shells import with_double_quotes
from tests.manual.pages import ROOT


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("""submit t '{"a": "b c"}' --wait""", r'submit t "{\"a\": \"b c\"}" --wait'),
        ("worker flows  # it's 'loaded' at first use", "worker flows"),
        ("submit t 'a  # b' \"c  # d\"   # e", 'submit t "a  # b" "c  # d"'),
        ("publish t # --url=x a#1", "publish t # --url=x a#1"),  # PowerShell has unquoted '#'.
        ("worker 'shop.*' ''", 'worker shop.* ""'),
        (r"up --data='C:\my data\'", r'up "--data=C:\my data\\"'),
    ],
)
def test_a_word_in_single_quotes_stays_whole_and_a_comment_is_dropped(typed, meant):
    assert with_double_quotes(typed) == meant


@given(st.lists(st.text("a '\"\\").filter(lambda word: " " in word or word[:1] != "'")))
def test_apostrophes_inside_words_and_inside_double_quotes_are_kept(words):
    line = list2cmdline(words)

    assert with_double_quotes(line) == line


@pytest.mark.scan
def test_the_comments_of_the_guides_commands_are_dropped():
    pages = [each.read_text() for each in (ROOT / "docs/guide").glob("*.md")]
    lines = re.findall(r"^(?:\$ )?(quorate .*\s# .*)", "\n".join(pages), re.MULTILINE)

    # cmd.exe itself would act on the other characters.
    assert not [e for e in lines if " # " in with_double_quotes(e) or re.search(" # .*[<>|&]", e)]
