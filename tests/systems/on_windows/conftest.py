"""What the copied tests of `tests/testing` need from the repository's conftest.py."""

import pytest


@pytest.fixture
def noticed_stalls():
    """Nothing hides stalls from the workers here."""
