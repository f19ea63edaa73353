"""Grants, which give roles in some queues or in all, and how the tokens file spells them."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, NamedTuple

from quorate.base.errors import ConfigurationError
from quorate.gateway.access.roles import Role, Roles

PATTERNS_MAX = 100  # The maximum number of queues that a grant can name.
FIELDS = ("roles", "queues")
_PATTERN = re.compile(r"[A-Za-z0-9*][A-Za-z0-9._:*-]{0,127}")


class Grant(NamedTuple):
    """Roles, and where they are valid."""

    roles: Roles
    # Patterns of the allowed queues, in which `*` stands for any text. None allows all queues.
    queues: tuple[str, ...] | None = None


def grant_of(name: str, table: Mapping[str, Any]) -> Grant:
    """Read the fields `roles` and `queues` of a table. Error messages call its owner *name*.

    Raises:
        ConfigurationError: a value is missing or invalid.
    """
    if "roles" not in table:
        raise ConfigurationError("roles is missing")
    roles = _read_roles(name, table["roles"])
    queues = table.get("queues")
    if queues is not None:
        queues = _read_names(name, "queues", queues)
        if Role.ADMIN in roles:
            raise ConfigurationError(f"queues of {name}: not allowed with the role admin")
    return Grant(roles, queues)


def to_toml(grant: Grant) -> list[str]:
    """The fields of *grant* in TOML."""
    fields = zip(FIELDS, grant, strict=True)
    return [f"{field} = {_format_list(names)}" for field, names in fields if names is not None]


def check_fields(
    table: Mapping[str, Any], allowed: Sequence[str], required: Iterable[str] = ()
) -> None:
    """Refuse a table of the tokens file that has an unknown field, or lacks a needed one."""
    for name in table:
        if name not in allowed:
            raise ConfigurationError(
                f"unknown field {name!r:.64}: the fields are {', '.join(allowed)}"
            )
    for name in required:
        if name not in table:
            raise ConfigurationError(f"{name} is missing")


def tables(value: object, header: str, count_max: int) -> Iterator[tuple[int, dict[str, Any]]]:
    """The tables that begin with `[[header]]` in the tokens file, numbered from 1."""
    field = header.rpartition(".")[2]
    if not isinstance(value, list) or not all(isinstance(item, dict) for item in value):
        raise ConfigurationError(f"{field}: must be tables, each beginning with [[{header}]]")
    if len(value) > count_max:
        plural = field.removesuffix("s") + "s"
        raise ConfigurationError(f"it has {len(value):,} {plural}, the limit is {count_max:,}")
    return enumerate(value, 1)


@contextmanager
def within(place: str) -> Iterator[None]:
    """Begin the message of a `ConfigurationError` with the *place* in the file."""
    try:
        yield
    except ConfigurationError as error:
        raise ConfigurationError(f"{place}: {error}") from None


def _read_roles(name: str, value: object) -> tuple[Role, ...]:
    roles = tuple(map(Role, _read_names(name, "roles", value, tuple(Role))))
    if Role.MONITOR in roles and len(set(roles)) > 1:
        other = next(role for role in roles if role is not Role.MONITOR)
        raise ConfigurationError(
            f"roles of {name}: monitor cannot be combined with {other}, which shows content"
        )
    return roles


def _read_names(
    name: str, field: str, value: object, allowed: Sequence[str] | None = None
) -> tuple[str, ...]:
    """Validate a list of names from *allowed*, or a list of queue patterns if *allowed* is None."""
    if not isinstance(value, list) or not 0 < len(value) <= PATTERNS_MAX:
        raise ConfigurationError(f"{field} of {name}: must be a list of 1 to {PATTERNS_MAX} names")
    for item in value:
        if allowed is not None and item not in allowed:
            raise ConfigurationError(
                f"{field} of {name}: each must be one of {', '.join(allowed)}, not {item!r:.64}"
            )
        if allowed is None and (not isinstance(item, str) or not _PATTERN.fullmatch(item)):
            raise ConfigurationError(
                f"{field} of {name}: {item!r:.64} is not the name of a queue: use up to 128"
                " letters, digits and ._:- and begin with a letter or digit; * stands for any text"
            )
    return tuple(dict.fromkeys(value))


def _format_list(names: Iterable[str]) -> str:
    return "[" + ", ".join(f'"{name}"' for name in names) + "]"
