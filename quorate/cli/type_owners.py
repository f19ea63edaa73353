"""Keeps `quorate apply` from changing the options or the encryption of another application's type.

A type belongs to the first application that applies it, and others may only apply it unchanged.
Its *owner* is `APPLICATION:MODULE`, with the module that defines the handler. Without
`--application`, each top-level package or module counts as an application. Older records have only
the application.
"""

from __future__ import annotations

import logging
import shlex
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from quorate.base.errors import ConfigurationError
from quorate.client.client import Client
from quorate.client.errors import ClusterFull, Forbidden, InvalidRequest
from quorate.client.failover import Object
from quorate.worker.handler import Handler
from quorate.worker.loading.encryption_rules import apply_encryption_rules
from quorate.worker.loading.modules import covers, is_pattern
from quorate.worker.tasks import options_of

log = logging.getLogger(__name__)

Handlers = Mapping[str, Handler[..., Any]]

WORKERS = "@worker"  # The application in whose name workers own what they apply.
_TYPES_MAX = 1_000  # In one request.


def application_of(owner: str) -> str:
    """The application in the name of an item's owner. It is empty if there is none."""
    return owner.rpartition(":")[0]


def refuse_unnamed(item: str, owners: Iterable[str], modules: Sequence[str]) -> None:
    """Refuse a command without `--application` if an application has *item* from these modules."""
    for owner in sorted(owners):
        application, _, module = owner.rpartition(":")
        if application not in ("", WORKERS) and any(covers(name, module) for name in modules):
            raise ConfigurationError(
                f"{item} belongs to {owner}: if that is your application, add --application"
                f" {shlex.quote(application)}. Otherwise choose another name"
            )


async def set_type_options(client: Client, handlers: Handlers, *, dry_run: bool) -> Object:
    """Store the options of each type.

    Raises:
        ConfigurationError: an option is invalid.
        RequestRefused: the token may not store them.
    """
    options = options_of(handlers)
    changes: Object = {"changed": [], "options": []}
    for batch in _batches(list(options)):
        body = {"options": {type_: options[type_] for type_ in batch}, "dry_run": dry_run}
        try:
            reply = await client.call("set_type_options", body)
        except InvalidRequest as error:
            raise ConfigurationError(f"an option of @task is invalid: {error}") from None
        changes = {part: changes[part] + reply[part] for part in changes}
    return changes


async def owners_of_types(client: Client, handlers: Handlers) -> dict[str, list[str]]:
    """The recorded owners of the handlers' types, each with those types."""
    declared: dict[str, list[str]] = defaultdict(list)
    for batch in _batches(list(handlers)):
        reply = await client.call("declare_types", {"types": batch, "dry_run": True})
        for owner, types in reply["shared"].items():
            declared[owner] += types
    return declared


async def aliases_of(client: Client, types: list[str]) -> list[tuple[str, str]]:
    """Each of *types* with each of its other names, as its last worker has stored them."""
    pairs = []
    for batch in _batches(types):
        body = {"options": {type_: {} for type_ in batch}, "dry_run": True}
        for change in (await client.call("set_type_options", body))["options"]:
            if change["option"] == "aliases":
                pairs += [(change["type"], alias) for alias in change["old"]]
    return pairs


class TypeOwners:
    """The owners of the types of one `quorate apply`. Call `check`, and then `claim`."""

    def __init__(
        self,
        client: Client,
        handlers: Handlers,
        application: str | None,
        modules: Sequence[str],
        taken_over: Sequence[str],
    ) -> None:
        self._client, self._handlers, self._application = client, handlers, application or ""
        # The owners, or patterns of owners, that this command speaks for.
        self._named = [f"{application or ''}:{name}" for name in modules]
        self._named += [owner if ":" in owner else f":{owner}" for owner in taken_over]
        self._claims: dict[str, list[str]] | None = None  # The types of each owner.

    async def check(self) -> dict[str, str]:
        """Return the types that belong to others, each with its owner.

        Raises:
            ConfigurationError: applying would change one of them.
        """
        try:
            declared = await owners_of_types(self._client, self._handlers)
        except Forbidden:
            return {}  # Such a token can change no type.
        foreign: dict[str, str] = {}
        self._claims = defaultdict(list)
        for owner, types in declared.items():
            if self._is_named(owner):
                self._claims[owner] = []  # Unless it gets types below, it has passed them on.
            else:
                foreign |= {type_: owner for type_ in types if not self._is_ours(type_, owner)}
        for type_ in await self._changing(foreign):
            if not self._application:
                module = self._handlers[type_].function.__module__
                refuse_unnamed(f"the task type {type_}", [foreign[type_]], [module])
            raise ConfigurationError(self._refusal(type_, foreign[type_]))
        for type_ in self._handlers:
            if type_ not in foreign:
                self._claims[self._owner_of(type_)].append(type_)
        return {type_: owner.removeprefix(":") for type_, owner in sorted(foreign.items())}

    async def claim(self, *, prune: bool) -> None:
        """Record the owners. With *prune*, they give up the types that they no longer declare."""
        if self._claims is None:
            return
        emptied: dict[str, list[str]] = {
            name: [] for name in self._named if prune and not is_pattern(name)
        }
        for owner, types in (emptied | self._claims).items():
            prunes = not types or (prune and self._is_named(owner))
            for number, batch in enumerate(_batches(types)):
                body = {"application": owner, "types": batch, "prune": prunes and not number}
                try:
                    await self._client.call("declare_types", body)
                except ClusterFull as error:  # Its backlog may wait for a limit of this command.
                    log.warning("the owners of the task types were not recorded: %s", error)
                    return

    def _owner_of(self, type_: str) -> str:
        return f"{self._application}:{self._handlers[type_].function.__module__}"

    def _is_named(self, owner: str) -> bool:
        if ":" not in owner:
            return owner != self._application and owner in map(application_of, self._named)
        return any(covers(name, owner) for name in self._named)

    def _is_ours(self, type_: str, owner: str) -> bool:
        if self._application:
            return self._application in (owner, application_of(owner))
        # A former name may belong to the module in which the handler has been before.
        is_former = type_ != self._handlers[type_].name
        is_same_package = owner.partition(".")[0] == self._owner_of(type_).partition(".")[0]
        return is_same_package or (is_former and owner.startswith(":"))

    async def _changing(self, types: Mapping[str, str]) -> list[str]:
        """Those *types* whose options or whose rule on encryption would change."""
        if not types:
            return []
        handlers = {type_: self._handlers[type_] for type_ in types}
        rules = await apply_encryption_rules(self._client, handlers, dry_run=True)
        changed = (await set_type_options(self._client, handlers, dry_run=True))["changed"]
        return sorted({*changed, *(type_ for type_, _ in rules)})

    def _refusal(self, type_: str, owner: str) -> str:
        name = owner.removeprefix(":")
        former = name if ":" in owner else f"{owner}:{self._handlers[type_].function.__module__}"
        renamed = f"{self._application or 'myapp'}.{type_.rpartition('.')[2]}"
        return (
            f"the task type {type_} belongs to {name}, and has other options or another rule on"
            f' encryption there: choose another name, as in @task("{renamed}") or, if you have'
            f" renamed the module or the application, use --take-over {shlex.quote(former)}"
        )


def _batches(types: list[str]) -> list[list[str]]:
    """At least one, because a request without types can prune."""
    return [types[start : start + _TYPES_MAX] for start in range(0, len(types) or 1, _TYPES_MAX)]
