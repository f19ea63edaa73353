"""The process's default clients, which `handler.submit` and `handler.asubmit` use.

They follow `defaults.py` at each call. Nobody closes them, so exit hooks can still use them.
"""

from __future__ import annotations

from quorate.client.blocking import BlockingClient, keep_open_at_exit
from quorate.client.client import Client


class _DefaultClient(Client):
    def __reduce__(self) -> str:
        return "client"  # Unpickled handles then share the connections of their process.


class _DefaultBlockingClient(BlockingClient):
    def __reduce__(self) -> str:
        return "blocking_client"


# Neither connects or starts a thread before its first call.
client: Client = _DefaultClient()
blocking_client: BlockingClient = _DefaultBlockingClient()
keep_open_at_exit(blocking_client)
