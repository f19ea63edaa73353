"""Which of a module's variables declare limits."""

import pytest

from quorate import Limit
from quorate.worker.loading.declared import limits_in

HOSTS = [Limit("a.test", concurrency=1), Limit("b.test", concurrency=2)]


@pytest.mark.parametrize("variable", [HOSTS, (*HOSTS, "text"), set(HOSTS), dict(enumerate(HOSTS))])
def test_the_limits_in_a_collection_are_declared(variable):
    assert limits_in([variable]) == HOSTS


def test_an_iterator_is_not_used_up():
    variable = iter(HOSTS)

    assert (limits_in([variable]), list(variable)) == ([], HOSTS)
