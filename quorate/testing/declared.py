"""Creates the schedules and the rules on encryption of served handlers, at once.

What the test has already made under the same name stays as it is.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from quorate.client.client import Client
from quorate.client.errors import Forbidden
from quorate.cluster.errors import ConfigurationError
from quorate.worker.handler import Handler
from quorate.worker.loading.encryption_rules import apply_encryption_rules
from quorate.worker.loading.handlers import by_type


async def require_encryption(url: str, handlers: Iterable[Handler[..., Any]]) -> None:
    """Let the cluster refuse clear data for those *handlers* that ask for it."""
    async with Client(url) as client:
        try:
            await apply_encryption_rules(client, by_type(handlers))
        except ConfigurationError as error:
            if not isinstance(error.__cause__, Forbidden):  # A worker's token applies nothing.
                raise


async def create_schedules(url: str, handlers: Iterable[Handler[..., Any]]) -> None:
    """Create the schedules of the *handlers*."""
    async with Client(url) as client:
        for handler in handlers:
            for name, arguments, options in handler.schedules:
                if all(schedule["name"] != name for schedule in await client.schedules()):
                    await client.put_schedule(
                        name, handler.submission_by_name(arguments), **options
                    )
