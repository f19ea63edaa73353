"""The order in which middleware is entered and exited, and what it may do with exceptions."""

from contextlib import contextmanager, suppress

import pytest

from quorate.client.middleware import entered


def named(name):
    @contextmanager
    def middleware(steps):
        steps.append(f"enter {name}")
        try:
            yield
        finally:
            steps.append(f"exit {name}")

    return middleware


def test_the_first_middleware_is_the_outermost():
    steps = []

    with entered([named("a"), lambda steps: steps.append("plain"), named("b")], steps):
        steps.append("work")

    assert steps == ["enter a", "plain", "enter b", "work", "exit b", "exit a"]


def test_a_middleware_that_fails_exits_those_before_it():
    steps = []

    with pytest.raises(ZeroDivisionError):
        entered([named("a"), lambda _steps: 1 / 0, named("b")], steps)

    assert steps == ["enter a", "exit a"]


def test_middleware_can_replace_an_exception():
    @contextmanager
    def replacing(_subject):
        try:
            yield
        except KeyError as error:
            raise ValueError("replaced") from error

    with pytest.raises(ValueError, match="replaced"), entered([replacing], None):
        raise KeyError


def test_middleware_cannot_suppress_an_exception():
    with pytest.raises(KeyError), entered([lambda _subject: suppress(KeyError)], None):
        raise KeyError
