"""Makes kombu understand `quorate://`. Every program that uses kombu imports this small module.

kombu has no entry point for transports. So this module poses as a serializer that does nothing.
"""

from __future__ import annotations

import re

from kombu.transport import TRANSPORT_ALIASES
from kombu.utils import url as kombu_url

SCHEMES = {"quorate": "http", "quorates": "https"}
SERIALIZER = (None, None, "application/x-quorate")

_sanitize_others = kombu_url.sanitize_url


def sanitize_url(url: str, mask: str = "**") -> str:
    """Hide the password. kombu's own function fails on several hosts, as in `celery report`."""
    if url.partition("://")[0].rpartition("+")[2] in SCHEMES:
        return re.sub(r"://[^;]*@", f"://:{mask}@", url)
    return str(_sanitize_others(url, mask))


TRANSPORT_ALIASES.update(dict.fromkeys(SCHEMES, "quorate.celery.transport:Transport"))
kombu_url.sanitize_url = sanitize_url
