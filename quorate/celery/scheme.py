"""Makes kombu understand `quorate://`. Every program that uses kombu imports this small module.

kombu has no entry point for transports. So this module poses as a serializer that does nothing.
It must not change or break a program with another broker, whose Celery may be of any version. All
other patches belong in the modules that only a URL of Quorate loads.
"""

from __future__ import annotations

import os
import re
import sys
from functools import wraps
from importlib import import_module
from typing import Any

from kombu.transport import TRANSPORT_ALIASES
from kombu.utils import url as kombu_url

from quorate.base.system.support import before_fork

SCHEMES = {"quorate": "http", "quorates": "https"}
SERIALIZER = (None, None, "application/x-quorate")


def sanitize_url(url: str, mask: str = "**") -> str:
    """Hide the token in a URL of Quorate."""
    return re.sub(r"://[^;]*@", f"://:{mask}@", url)


def _sanitizing(sanitize_others: Any) -> Any:
    """Wrap kombu's `sanitize_url`, which fails on a URL with several hosts.

    The patch cannot wait for the backend's import: `celery report` shows its URL without that.
    """

    @wraps(sanitize_others)
    def sanitize(url: str, *args: Any, **options: Any) -> Any:
        is_ours = str(url).partition("://")[0].rpartition("+")[2] in SCHEMES
        return (sanitize_url if is_ours else sanitize_others)(url, *args, **options)

    return sanitize


def _prepare(settings: Any) -> None:
    """Import the transport if *settings* name Quorate.

    This takes half a second. kombu would do it in the first publish of each forked process, for
    which Airflow allows one second.
    """
    for name in ("broker_url", "broker_write_url", "result_backend"):
        url = os.environ.get(f"CELERY_{name.upper()}") or settings.get(name)
        if re.search(r"\bquorates?://", str(url)):
            import_module("quorate.celery.transport")


def _before_fork() -> None:
    if state := _celery_state():
        for app in list(state._get_active_apps()):
            # Reading `conf` would load it, which may be too early.
            _prepare(app.conf if app.configured else getattr(app, "_preconf", {}))


def _celery_state() -> Any:
    """Celery's register of applications, or None until it has been imported."""
    state = sys.modules.get("celery._state")
    is_usable = hasattr(state, "_get_active_apps") and hasattr(state, "connect_on_app_finalize")
    return state if is_usable else None


class _AfterCelery:
    """An import hook that finds no modules. It waits for Celery, whose import loads this module."""

    def find_spec(self, *_: object, **__: object) -> None:
        if state := _celery_state():
            # A new list, because Python is iterating over the present one.
            sys.meta_path = [finder for finder in sys.meta_path if finder is not self]
            state.connect_on_app_finalize(lambda app: _prepare(app.conf))


sys.meta_path = [_AfterCelery(), *sys.meta_path]
# This module registers fork hooks. If it were imported during a fork, only half of them would run.
import_module("concurrent.futures.thread")
before_fork(_before_fork)
TRANSPORT_ALIASES.update(dict.fromkeys(SCHEMES, "quorate.celery.transport:Transport"))
if hasattr(kombu_url, "sanitize_url"):
    kombu_url.sanitize_url = _sanitizing(kombu_url.sanitize_url)
