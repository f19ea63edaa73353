"""A host for worker commands."""

import pytest

from tests.worker.hosts import running_host


@pytest.fixture
def host(command_line):
    with running_host(command_line) as running:
        yield running
