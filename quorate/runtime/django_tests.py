"""Tells whether Django is running tests. It does not import Django."""

from __future__ import annotations

import sys


def is_under_test() -> bool:
    """Whether Django's test runner or pytest-django has set up the test environment."""
    state = getattr(sys.modules.get("django.test.utils"), "_TestState", None)
    return hasattr(state, "saved_data")
