"""These tests call the same node as those of the gateway."""

from tests.gateway.conftest import http, queue, replica, url

__all__ = ["http", "queue", "replica", "url"]
