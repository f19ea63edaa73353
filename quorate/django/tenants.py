"""Forgets the tenant that a library has kept in something that outlives a run.

For a request, each library's own middleware does this. This file imports neither of them.
"""

from __future__ import annotations

import sys
from typing import Any


def forget_tenant_of_connection(connection: Any) -> None:
    """django-tenants keeps its tenant in Django's connection."""
    if hasattr(connection, "set_schema_to_public"):
        connection.set_schema_to_public()


def forget_tenant_of_process() -> None:
    """django-multitenant keeps it in a `threading.local`, and a task's process has one thread."""
    if (library := sys.modules.get("django_multitenant.utils")) is not None:
        library.unset_current_tenant()
