"""Middleware that gives each run its own Sentry scopes, if the program uses Sentry.

It never imports the SDK. `quorate.sentry` has the integration that reports failures.
"""

from __future__ import annotations

import sys
from contextlib import AbstractContextManager
from functools import partial
from typing import Any

from quorate.conversion.scrubbing import RunSecrets, run_secrets
from quorate.worker.context import Context

IDENTIFIER = "quorate"  # The name under which the SDK knows the integration.
_SDK = "sentry_sdk"
# The parts of an event that have the program's texts.
_WITH_TEXTS = (
    "breadcrumbs", "contexts", "exception", "extra", "logentry", "message", "request", "spans",
    "tags", "threads", "user",
)  # fmt: skip


def in_own_scopes(context: Context) -> AbstractContextManager[object] | None:
    """Copy the scopes, because a run would otherwise change those of all later runs.

    The copies stay current after the run, for the worker's log line about a failure.
    """
    if _SDK not in sys.modules or (sdk := _sdk()) is None:  # The first check is the quicker one.
        return None
    scope = sdk.Scope.get_isolation_scope().fork()
    scope.clear_breadcrumbs()
    scope.add_event_processor(partial(_scrubbed, run_secrets.get()))
    sdk.Scope.set_isolation_scope(scope)
    sdk.Scope.set_current_scope(sdk.Scope.get_current_scope().fork())
    integration = sdk.get_client().get_integration(IDENTIFIER)
    return None if integration is None else integration.around(context)


def modules_that_set_up() -> list[str]:
    """The modules that a handler's process must import to report to Sentry as the worker does."""
    sdk = _sdk()
    integration = None if sdk is None else sdk.get_client().get_integration(IDENTIFIER)
    return [] if integration is None or integration.module is None else [integration.module]


def _scrubbed(secrets: RunSecrets, event: dict[str, Any], hint: dict[str, Any]) -> dict[str, Any]:
    """Sentry's event processor: remove the run's *secrets* from *event*."""
    # A plain message has no stack yet. Transactions and other special events have a "type".
    if event.keys().isdisjoint(("exception", "stacktrace", "threads", "type")):
        # The record of a scrubbed exception has only its text.
        if traceback := getattr(hint.get("log_record"), "exc_text", None):
            event.setdefault("extra", {})["traceback"] = traceback
        # The SDK would attach the stack with its local variables after all processors.
        sdk = sys.modules[_SDK]
        if sdk.get_client().options["attach_stacktrace"]:
            stack = sdk.utils.current_stacktrace(include_local_variables=False)
            event["threads"] = {"values": [{"stacktrace": stack, "current": True}]}
    if secrets.has_values:
        _drop_local_variables(event)
    return event | {part: secrets.scrub_value(event[part]) for part in _WITH_TEXTS if part in event}


def _drop_local_variables(event: dict[str, Any]) -> None:
    """They may have what was computed from a decrypted value, or what will be encrypted."""
    for part in ("exception", "threads"):
        for entry in event.get(part, {}).get("values", ()):
            for frame in (entry.get("stacktrace") or {}).get("frames", ()):
                frame.pop("vars", None)


def _sdk() -> Any:
    """The SDK, if the program has imported and started it. Version 1 is not supported."""
    sdk: Any = sys.modules.get(_SDK)
    if sdk is None or not hasattr(sdk, "get_client"):
        return None
    return sdk if sdk.get_client().is_active() else None
