"""Messages that are read as data: each keeps its released text, and is read as it was written."""

import pytest

from quorate.cluster.frozen_texts import BY_DEPENDENCY, INCOMPLETE, RESUBMITTED


@pytest.mark.parametrize(
    ("prefix", "text"),
    [
        (BY_DEPENDENCY, "its dependency rest"),
        (INCOMPLETE, "resubmit_incomplete: rest"),
        (RESUBMITTED, "resubmitted: rest"),
    ],
)
def test_a_prefix_recognises_its_own_messages_only(prefix, text):
    assert prefix.message("rest") == text
    assert [prefix.matches(other) for other in (text, f"x: {text}", None)] == [True, False, False]
