"""`quorate token`: create tokens for the nodes' `--tokens-file`."""

from __future__ import annotations

import sys

import click

from quorate.gateway.access.callers import caller_of
from quorate.gateway.access.roles import Role
from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of
from quorate.protocol.wire.ids import wall_ms
from quorate.runtime.terminal import echo_text


def _grant(text: str) -> tuple[list[str], list[str]]:
    roles, _, patterns = text.partition("=")
    if not roles or not patterns:
        raise click.BadParameter(f"{text!r} is not roles and queues, such as submit=billing.*")
    return roles.split(","), patterns.split(",")


@click.group()
def token() -> None:
    """Create access tokens for the HTTP API."""


@token.command("new")
@click.argument("name")
@click.option(
    "--role",
    "roles",
    multiple=True,
    type=click.Choice([role.value for role in Role]),
    help="What the token allows; may be given several times.",
)
@click.option(
    "--queue",
    "queues",
    multiple=True,
    metavar="PATTERN",
    help="A queue for which the token is valid, such as 'billing.*'; may be given several times;"
    " default: all queues.",
)
@click.option(
    "--grant",
    "grants",
    multiple=True,
    metavar="ROLES=PATTERNS",
    type=_grant,
    help="Further roles for other queues, such as 'submit=billing.*' or 'read,store=a,b'; may be"
    " given several times.",
)
@click.option(
    "--expires",
    metavar="DATE",
    help="When the token stops working: a day such as 2030-01-31 (at 00:00 UTC), or a time such as"
    " 2030-01-31T09:30:00Z; default: never.",
)
def new(
    *,
    name: str,
    roles: tuple[str, ...],
    queues: tuple[str, ...],
    grants: tuple[tuple[list[str], list[str]], ...],
    expires: str | None,
) -> int:
    """Print a new token, and the lines to add to the nodes' tokens file.

    The token is printed only once. Give it to the program that needs it, as QUORATE_TOKEN. NAME
    identifies the token's owner, and is shown with the owner's tasks.

    The lines go to standard output, so that they can be added to a file: quorate token new app
    --role submit >> tokens.toml
    """
    if not roles and (queues or not grants):
        raise click.UsageError("Missing option '--role'.")
    secret = new_token()
    entry = token_of(name, digest_of(secret), roles, queues, expires, grants=grants)
    if entry.has_expired(wall_ms()):
        raise click.BadParameter(f"{expires} is in the past", param_hint="--expires")
    lines = format_token(entry)
    echo_text(f"The token of {name}, which is shown only once:\n\n{secret}\n", err=True)
    held = caller_of(entry).roles
    if Role.WORK in held and Role.SUBMIT not in held:
        echo_text("If your handlers submit tasks, the token needs --role submit too.\n", err=True)
    if sys.stdout.isatty():
        echo_text("Add these lines to the --tokens-file on every node:\n", err=True)
    echo_text(f"{lines}\n")
    return 0
