"""`quorate publish` and `quorate subscribe`: send and follow the messages of topics."""

from __future__ import annotations

from itertools import count, islice

import click

from quorate.cli.commands.calls import client_command, with_client
from quorate.cli.commands.options import client_options, json_value
from quorate.cli.commands.output import as_json
from quorate.client.client import Client
from quorate.runtime.terminal import echo


@click.command("publish")
@click.argument("topic")
@click.argument("data", metavar="[JSON]", required=False)
@client_options
def publish(*, topic: str, data: str | None, url: str, patience: float, wants_json: bool) -> int:
    """Send JSON to the present subscribers of TOPIC.

    \b
    Example: quorate publish settings.changed '{"name": "prices"}'
    """
    value = json_value(data)

    async def work(client: Client) -> int:
        await client.publish(topic, value)
        if wants_json:
            echo(as_json({"success": True}))
        return 0

    return with_client(url, patience, work)


@click.command("subscribe")
@click.argument("prefix", default="")
@click.option("--limit", type=click.IntRange(1, 1 << 53), help="Exit after this many messages.")
@client_command
async def subscribe(client: Client, *, prefix: str, limit: int | None, wants_json: bool) -> int:
    """Print the new messages of all topics that begin with PREFIX, one per line."""
    messages = await client.subscribe(
        prefix, on_gap=lambda: echo("quorate: messages may be missing here", err=True)
    )
    echo("quorate: waiting for messages", err=True)
    for _ in islice(count(), limit):
        message = await anext(messages)
        topic, data = message
        echo(as_json(message._asdict()) if wants_json else f"{topic} {as_json(data)}")
    return 0
