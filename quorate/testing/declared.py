"""Creates the schedules and the rules on encryption of served handlers, at once.

What the test has already made under the same name stays as it is.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from quorate.base.errors import ConfigurationError
from quorate.client.client import Client
from quorate.client.declarations import Declaration
from quorate.client.errors import Forbidden, RequestRefused
from quorate.worker.handler import Handler
from quorate.worker.loading.encryption_rules import apply_encryption_rules
from quorate.worker.loading.handlers import by_type
from quorate.worker.schedules import HandlerSchedule


class Deployments:
    """What the workers of a test have declared, so that later code can replace it."""

    def __init__(self) -> None:
        self._settings: dict[tuple[type, str], Declaration] = {}
        self._schedules: dict[str, tuple[HandlerSchedule, ...]] = {}  # By type.

    async def replace(
        self, url: str, handlers: Iterable[Handler[..., Any]], declared: Iterable[Declaration]
    ) -> None:
        """Change what earlier code has declared otherwise. Its schedules are only deleted."""
        async with Client(url) as client:
            for item in declared:
                if self._settings.get(key := (type(item), item.name), item) != item:
                    setter = f"set_{type(item).__name__.lower()}"
                    await client.call(setter, {"name": item.name, **item.settings})
                self._settings[key] = item
            for type_, handler in by_type(handlers).items():
                for old in self._schedules.pop(type_, ()):
                    if type_ != handler.name or old not in handler.schedules:
                        with suppress(RequestRefused):  # The time has not advanced since.
                            await client.delete_schedule(old.name)
                if type_ == handler.name:
                    self._schedules[type_] = handler.schedules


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
