"""Tells whether Django is running migrations. It imports none of their modules."""

from __future__ import annotations

import inspect
import sys

from quorate.runtime.django_tests import is_under_test

_MIGRATE = ("django.core.management.commands.migrate", "handle")
_CREATE_TEST_DATABASE = ("django.db.backends.base.creation", "create_test_db")
_FLUSH = ("django.core.management.commands.flush", "handle")  # It sends `post_migrate` again.


def is_migrating() -> bool:
    """Whether this thread runs the command `migrate`."""
    return _MIGRATE[0] in sys.modules and _is_called_by(_MIGRATE)


def is_preparing_test_database() -> bool:
    """Whether this thread migrates a test database, or empties it after a test."""
    return is_under_test() and _is_called_by(_CREATE_TEST_DATABASE, _FLUSH)


def _is_called_by(*functions: tuple[str, str]) -> bool:
    """Signals would not do: none follows a failure, and other receivers may come after ours."""
    frame = inspect.currentframe()
    while frame and (frame.f_globals.get("__name__"), frame.f_code.co_name) not in functions:
        frame = frame.f_back
    return frame is not None
