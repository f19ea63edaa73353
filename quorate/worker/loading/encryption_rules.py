"""Tells the cluster which task types require encryption, as their handlers declare it."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import islice
from typing import Any

from quorate.base.errors import ConfigurationError
from quorate.base.values.constants import CLEAR_PLACES_MAX
from quorate.base.values.payloads import digest_of_rule
from quorate.client.client import Client
from quorate.client.errors import Forbidden
from quorate.worker.handler import Handler

_OR_ALLOW = " (or allow plaintext, with require_encryption=False)"


async def apply_encryption_rules(
    client: Client, handlers: Mapping[str, Handler[..., Any]], *, dry_run: bool = False
) -> list[tuple[str, str]]:
    """Set or remove the rule of each type. Returns the types that change, each with its change.

    Raises:
        ConfigurationError: a handler cannot require encryption, or the token may not set the rule.
        QuorateError: a request has failed.
    """
    rules = {name: _rule_of(name, h) for name, h in handlers.items() if h.require_encryption}
    try:
        stored = {rule["type"]: rule for rule in (await client.call("encryption_rules"))["rules"]}
    except Forbidden as error:
        if not rules:
            return []
        raise ConfigurationError(
            f"{min(rules)} refuses plaintext, and only a token for all queues can apply that"
            f"{_OR_ALLOW}: {error}"
        ) from error
    changes = []
    for name in sorted(handlers):
        if (rule := rules.get(name)) != stored.get(name):
            if not dry_run:
                await client.call("set_encryption_rule", rule or {"type": name, "clear": None})
            changed = "updated" if name in stored else "created"
            changes.append((name, changed if rule else "deleted"))
    return changes


def rule_digests(handlers: Mapping[str, Handler[..., Any]]) -> dict[str, str]:
    """The digest of each rule that the handlers require, as `check_declarations` takes it."""
    rules = [_rule_of(name, h) for name, h in handlers.items() if h.require_encryption]
    return {f"encryption {r['type']}": digest_of_rule(r["parameter"], r["clear"]) for r in rules}


def _rule_of(type_: str, handler: Handler[..., Any]) -> dict[str, Any]:
    owner = f"{handler.name} requires encryption"
    names = sorted(handler.reading.names)
    if not handler.takes_encrypted:
        raise ConfigurationError(f"{owner}, but none of its parameters is Encrypted")
    places = (place for name in names for place in handler.annotations[name].clear_places(name))
    try:
        clear = sorted(islice(places, CLEAR_PLACES_MAX + 1))
    except TypeError as error:
        raise ConfigurationError(f"{owner}, but {error}{_OR_ALLOW}") from None
    if len(clear) > CLEAR_PLACES_MAX:
        raise ConfigurationError(
            f"{owner}, but more than {CLEAR_PLACES_MAX:,} places in its data are not Encrypted"
            f"{_OR_ALLOW}"
        )
    return {"type": type_, "parameter": handler.reading.only, "clear": clear}
