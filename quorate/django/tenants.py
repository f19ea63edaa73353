"""Resets the current tenant of django-tenants and django-multitenant after a run.

In a request, each library's own middleware does this. This module imports neither library.
"""

from __future__ import annotations

import sys
from typing import Any


def forget_tenant_of_connection(connection: Any) -> None:
    """Reset the tenant that django-tenants keeps in Django's connection."""
    if hasattr(connection, "set_schema_to_public"):
        connection.set_schema_to_public()


def forget_tenant_of_process() -> None:
    """Reset django-multitenant's thread-local tenant. A task's subprocess reuses one thread."""
    if (library := sys.modules.get("django_multitenant.utils")) is not None:
        library.unset_current_tenant()
