"""Requests that tests send to a node."""

from __future__ import annotations

from typing import Any

import aiohttp


async def call(http: aiohttp.ClientSession, method: str, path: str, **body: object) -> Any:
    """Send a request. Returns the status and the JSON object of the response."""
    async with http.request(method, path, json=body or None) as response:
        return response.status, await response.json(content_type=None)
