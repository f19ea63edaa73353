"""These tests start many workers in this process."""

from tests.worker.cheap_workers import cheap_workers  # noqa: F401 - pytest finds it here.
