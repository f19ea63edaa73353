"""`quorate store`: list the buckets; read, write, watch and delete their keys."""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

import click

from quorate.base.values.constants import TTL_SECONDS_MAX
from quorate.cli.commands.calls import (
    ListGroup,
    client_command,
    cluster_name,
    confirm,
    defer_to_subcommand,
    with_client,
    yes_option,
)
from quorate.cli.commands.options import SECONDS_MAX, Number, client_options, json_value
from quorate.cli.commands.output import as_json, print_row, print_table, truncated
from quorate.cli.commands.repeats import Filter
from quorate.client.client import Client
from quorate.client.failover import Object
from quorate.client.store import Entry
from quorate.protocol.wire import timestamps
from quorate.runtime.terminal import echo

COLUMNS = ("key", "version", "expires_at", "value")
VALUE_CHARACTERS_MAX = 60  # In a table.

version_option = click.option(
    "--if-version",
    type=click.IntRange(0, (1 << 53) - 1),
    metavar="VERSION",
    help="Fail unless the key has this version. A missing key has version 0.",
)


@click.group("store", cls=ListGroup)
@client_options
@click.pass_context
def store(context: click.Context, *, url: str, patience: float, wants_json: bool) -> int:
    """List the buckets of the key-value store.

    The commands for one key exit with 1 if the key is missing, or the value is not stored.
    """
    if defer_to_subcommand(context, url=url, patience=patience, wants_json=wants_json):
        return 0

    async def work(client: Client) -> int:
        print_table(await client.buckets(), ("name", "count", "bytes"), wants_json=wants_json)
        return 0

    return with_client(url, patience, work)


@store.command("keys")
@click.argument("bucket")
@click.option("--prefix", cls=Filter, default="", help="Only keys that begin with this text.")
@client_command
async def list_keys(client: Client, *, bucket: str, prefix: str, wants_json: bool) -> int:
    """List the keys of BUCKET with their values."""
    rows = []
    async for entry in client.bucket(bucket).entries(prefix):
        if wants_json:
            echo(as_json(_fields(entry)))
        else:
            value = truncated(as_json(entry.value), VALUE_CHARACTERS_MAX)
            rows.append(_fields(entry) | {"value": value})
    print_table(rows, COLUMNS, wants_json=wants_json)
    return 0


@store.command()
@click.argument("bucket")
@click.argument("key")
@click.option(
    "--wait",
    type=Number(0, SECONDS_MAX),
    default=0,
    metavar="SECONDS",
    help="Wait for a missing key.",
)
@client_command
async def get(client: Client, *, bucket: str, key: str, wait: float, wants_json: bool) -> int:
    """Print the value of KEY as JSON. With --json, print its version and options too."""
    entry = await client.bucket(bucket).get(key, wait=wait)
    if entry is None:
        return _fail(f"there is no key {key} in {bucket}")
    echo(as_json(_fields(entry) if wants_json else entry.value))
    return 0


@store.command()
@click.argument("bucket")
@click.argument("key")
@click.argument("data", metavar="JSON")
@click.option(
    "--ttl",
    type=Number(0.001, TTL_SECONDS_MAX),
    metavar="SECONDS",
    help="Delete the key after this time.",
)
@version_option
@click.option("--evictable", is_flag=True, help="Let the key be deleted when space is short.")
@click.option("--final", is_flag=True, help="Refuse later puts without --if-version.")
@client_options
def put(
    *, bucket: str, key: str, data: str, url: str, patience: float, wants_json: bool, **options: Any
) -> int:
    """Store JSON as the value of KEY, and print its version."""
    value = json_value(data)

    async def work(client: Client) -> int:
        result = await client.bucket(bucket)._try_put(key, value, **options)
        if wants_json:
            fields = {"stored": result.stored, "version": result.version, "count": result.count}
            echo(as_json(fields))
        elif result:
            echo(str(result.version))
        final = "is final, and " if options["if_version"] is None else ""
        return 0 if result else _fail(f"not stored: {key} {final}has version {result.version}")

    return with_client(url, patience, work)


@store.command()
@click.argument("bucket")
@click.argument("key")
@version_option
@client_command
async def delete(
    client: Client, *, bucket: str, key: str, if_version: int | None, wants_json: bool
) -> int:
    """Delete KEY."""
    if not await client.bucket(bucket)._try_delete(key, if_version):
        version = "" if if_version is None else f" with version {if_version}"
        return _fail(f"there is no key {key}{version} in {bucket}")
    print_row({"key": key, "change": "deleted"}, wants_json=wants_json)
    return 0


@store.command()
@click.argument("bucket")
@yes_option
@client_options
def clear(*, bucket: str, yes: bool, url: str, patience: float, wants_json: bool) -> int:
    """Delete all keys of BUCKET."""
    if not yes:
        confirm(f"Delete all keys of {bucket}?", cluster=with_client(url, patience, cluster_name))

    async def work(client: Client) -> int:
        await client.bucket(bucket).clear()
        print_row({"name": bucket, "change": "cleared"}, wants_json=wants_json)
        return 0

    return with_client(url, patience, work)


@store.command()
@click.argument("bucket")
@click.argument("keys", metavar="KEY...", nargs=-1, required=True)
@client_command
async def watch(client: Client, *, bucket: str, keys: tuple[str, ...], wants_json: bool) -> int:
    """Print each KEY now, and again when it changes."""
    async for entry in client.bucket(bucket).watch(*keys):
        value = f"{entry.version}  {as_json(entry.value)}" if entry.version else "missing"
        echo(as_json(_fields(entry)) if wants_json else f"{entry.key}  {value}")
    return 0


def _fields(entry: Entry) -> Object:
    expires = entry.expires_at and timestamps.format_ms(round(entry.expires_at.timestamp() * 1000))
    return asdict(entry) | {"expires_at": expires}


def _fail(message: str) -> int:
    echo(f"quorate: {message}", err=True)
    return 1
