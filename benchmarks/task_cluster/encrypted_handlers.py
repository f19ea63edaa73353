"""The handlers of the encryption benchmark. They differ only in an annotation."""

from __future__ import annotations

from quorate import Encrypted, task


@task("benchmark.clear")
async def clear(text: str) -> int:
    return len(text)


@task("benchmark.encrypted")
async def encrypted(text: Encrypted[str]) -> int:
    return len(text)
