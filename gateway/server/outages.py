"""Sends clients and workers to other nodes when this node goes out of service.

The replica refuses all new reads and writes by itself. This module wakes the waiting requests
and closes the WebSockets.
"""

from __future__ import annotations

import asyncio

from quorate.gateway.server.service import Service


async def send_away_when_out(service: Service) -> None:
    """Send clients away each time the node goes out of service, until cancelled."""
    went_out = asyncio.Event()
    service.replica.out_listeners.append(went_out.set)
    while True:
        await went_out.wait()
        went_out.clear()
        service.notifier.missed()
        await asyncio.gather(*[peer.leave() for peer in service.peers], return_exceptions=True)
