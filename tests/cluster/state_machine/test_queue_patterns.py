"""In a pattern of queue names, `*` stands for any text."""

import re
from itertools import product

from quorate.cluster.state_machine.queue_patterns import matches


def words(letters):
    return ["".join(word) for length in range(5) for word in product(letters, repeat=length)]


def test_a_pattern_matches_as_the_regular_expression_does():
    for pattern, queue in product(words("ab*"), words("ab")):
        expected = re.fullmatch(pattern.replace("*", ".*"), queue) is not None

        assert matches((pattern,), queue) == expected, (pattern, queue)


def test_one_matching_pattern_is_enough_and_none_matches_all():
    assert matches(("a", "b.*"), "b.c")
    assert matches(None, "a")
    assert not matches((), "a")
