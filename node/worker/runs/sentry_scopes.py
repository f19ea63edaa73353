"""Middleware that gives each run its own Sentry scopes, if the program uses Sentry.

It never imports the SDK. `quorate.sentry` has the integration that reports failures.
"""

from __future__ import annotations

import sys
from contextlib import AbstractContextManager
from typing import Any

from quorate.node.worker.context import Context

IDENTIFIER = "quorate"  # The name under which the SDK knows the integration.
_SDK = "sentry_sdk"


def in_own_scopes(context: Context) -> AbstractContextManager[object] | None:
    """Copy the scopes, because a run would otherwise change those of all later runs.

    The copies stay current after the run, for the worker's log line about a failure.
    """
    if _SDK not in sys.modules or (sdk := _sdk()) is None:  # The first check is the quicker one.
        return None
    scope = sdk.Scope.get_isolation_scope().fork()
    scope.clear_breadcrumbs()
    sdk.Scope.set_isolation_scope(scope)
    sdk.Scope.set_current_scope(sdk.Scope.get_current_scope().fork())
    integration = sdk.get_client().get_integration(IDENTIFIER)
    return None if integration is None else integration.around(context)


def modules_that_set_up() -> list[str]:
    """The modules that a handler's process must import to report to Sentry as the worker does."""
    sdk = _sdk()
    integration = None if sdk is None else sdk.get_client().get_integration(IDENTIFIER)
    return [] if integration is None or integration.module is None else [integration.module]


def _sdk() -> Any:
    """The SDK, if the program has imported and started it. Version 1 is not supported."""
    sdk: Any = sys.modules.get(_SDK)
    if sdk is None or not hasattr(sdk, "get_client"):
        return None
    return sdk if sdk.get_client().is_active() else None
