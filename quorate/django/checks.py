"""Django's system checks for a backend. They never connect to the cluster."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from django.apps import apps
from django.conf import settings
from django.core import checks
from django.db import Error, connections

from quorate.base.errors import ConfigurationError
from quorate.client.defaults import default_settings
from quorate.client.outbox.rows import TABLE
from quorate.client.urls import parse_urls
from quorate.django.task import BACKEND_OPTIONS, mistakes_in
from quorate.protocol.validation.task_options import SECONDS_MAX
from quorate.runtime.django_tests import is_under_test

if TYPE_CHECKING:
    from quorate.django.backend import QuorateBackend

_URLS = ("url", "test_url")


def check_settings(backend: QuorateBackend) -> list[checks.CheckMessage]:
    """Return an error for each mistake in the backend's settings."""
    options = backend.options
    known = {*_URLS, "token", "patience", "outbox", "reuse_connections", *BACKEND_OPTIONS}
    mistakes = [
        f"{name} is not an option; the options are: {', '.join(sorted(known))}"
        for name in options.keys() - known
    ]
    mistakes += mistakes_in({name: options[name] for name in options.keys() & BACKEND_OPTIONS})
    patience = options.get("patience", 0)
    if not isinstance(patience, int | float) or not 0 <= patience <= SECONDS_MAX:
        mistakes.append(f"patience must be 0 to {SECONDS_MAX} seconds, not {patience!r}")
    for name in ("outbox", "reuse_connections"):
        if not isinstance(value := options.get(name, False), bool):
            mistakes.append(f"{name} must be True or False, not {value!r}")
    if options.get("outbox") is True and not apps.is_installed("quorate.django"):
        mistakes.append("outbox needs 'quorate.django' in INSTALLED_APPS")
    # With django-tenants, the rows would go to a tenant's schema, where nothing looks for them.
    is_per_tenant = "quorate.django" in getattr(settings, "TENANT_APPS", ())
    if is_per_tenant and options.get("outbox") is not False:
        mistakes.append("the outbox needs 'quorate.django' only in SHARED_APPS, not in TENANT_APPS")
    for name in _URLS:
        try:
            if url := options.get(name):
                parse_urls(url)
            elif name == "url" and not is_under_test():
                default_settings()  # It reads `QUORATE_URL`.
        except ConfigurationError as error:
            mistakes.append(f"{name}: {error}")
    for name in backend.queues:
        mistakes += mistakes_in({"queue": name})
    place = f"TASKS[{backend.alias!r}]"
    return [checks.Error(f"{place}: {text}", id="quorate.E001") for text in sorted(mistakes)]


def check_table(backend: QuorateBackend) -> list[checks.CheckMessage]:
    """Report that the outbox's table is missing or has refused rows, to `manage.py check` alone.

    Every command runs the checks. This one would stop `migrate`, and other commands may have no
    database.
    """
    if sys.argv[1:2] != ["check"] or (outbox := backend.outbox) is None:
        return []
    try:
        tables = connections[outbox.database].introspection.table_names()
        refused = outbox.count_refused() if TABLE in tables else 0
    except Error:  # As when an image is built.
        return []
    if refused:
        text = f"TASKS[{backend.alias!r}]: the cluster has refused {refused:,} of the outbox's rows"
        hint = f"{TABLE}.refusal says why. Set it to NULL to try a row again, or delete the row."
        return [checks.Warning(text, hint, id="quorate.W001")]
    if TABLE in tables:
        return []
    text = f"TASKS[{backend.alias!r}]: the database {outbox.database!r} has no table {TABLE}"
    hint = "Run `manage.py migrate`. Until then, `enqueue` fails inside a transaction."
    # A database without any table is not in use, as in a job that only checks the code.
    level = checks.ERROR if tables else checks.WARNING
    return [checks.CheckMessage(level, text, hint, id="quorate.E002")]
