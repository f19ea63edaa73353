"""The process's default clients, which `handler.submit` and `handler.asubmit` use.

They follow `defaults.py` at each call. Nobody closes them, so exit hooks can still use them.
"""

from __future__ import annotations

from quorate.client.blocking import BlockingClient, keep_open_at_exit
from quorate.client.client import Client

# Neither connects or starts a thread before its first call.
client = Client()
blocking_client = BlockingClient()
keep_open_at_exit(blocking_client)
