"""Kills random nodes at random moments under load, and restarts them in random order."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from tests.crash.ledger import Ledger

PROGRESS_MAX = 150  # At most this many writes are awaited between two rounds of kills.
SERVED_MIN = 20  # Writes that the majority must acknowledge while the other nodes are down.

Strike = Callable[[list[str]], Awaitable[None]]  # Takes nodes down, all at the same time.


async def storm(ledger: Ledger, *, strikes: int, strike: Strike) -> None:
    """Take down at least *strikes* nodes under load: one, a majority or all at a time."""
    felled = 0
    async with ledger.under_load():
        while felled < strikes:
            await ledger.acknowledgements(ledger.random.randrange(1, PROGRESS_MAX))
            victims = await _draw_victims(ledger, limit=strikes - felled)
            await strike(victims)
            felled += len(victims)
            await _come_back(ledger, victims)


async def _draw_victims(ledger: Ledger, *, limit: int) -> list[str]:
    nodes, random = ledger.nodes, ledger.random
    leader = await nodes.leader()
    followers = [name for name in nodes.names if name != leader]
    whom = random.choices(("leader", "follower", "majority", "all"), weights=(4, 2, 2, 3))[0]
    if whom == "leader" or limit < len(followers):
        return [leader]
    if whom == "follower":
        return [random.choice(followers)]
    if whom == "majority" or limit < len(nodes.names):
        return random.sample(nodes.names, len(followers))
    return random.sample(nodes.names, len(nodes.names))


async def _come_back(ledger: Ledger, victims: list[str]) -> None:
    """Restart the nodes in random order, at once or after the others have served without them."""
    nodes, random = ledger.nodes, ledger.random
    if len(victims) * 2 < len(nodes.names) and random.random() < 0.5:
        await ledger.acknowledgements(SERVED_MIN)
    random.shuffle(victims)
    await nodes.start(*victims)
    if random.random() < 0.5:
        ledger.note_hashes(await nodes.whole())
