"""Ties the current tenant of django-tenants and django-multitenant to one run.

In a request, each library's own middleware does this. This module imports neither library.
"""

from __future__ import annotations

import sys
import threading
from typing import Any

from asgiref.local import Local


def forget_tenant_of_connection(connection: Any) -> None:
    """Reset the tenant that django-tenants keeps in Django's connection."""
    if hasattr(connection, "set_schema_to_public"):
        connection.set_schema_to_public()


def keep_tenant_in_context() -> None:
    """Do what django-multitenant's `TENANT_USE_ASGIREF` does, whatever that setting is.

    A step on another thread would otherwise have no tenant, and so see the rows of all tenants.
    """
    library: Any = sys.modules.get("django_multitenant.utils")
    if type(getattr(library, "_context", None)) is threading.local:
        tenant = library.get_current_tenant()  # A test may have set one.
        library._context = library._thread_locals = Local()
        if tenant is not None:
            library.set_current_tenant(tenant)
