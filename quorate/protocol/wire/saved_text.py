"""Text as editors and shells save it: Notepad adds a byte-order mark, and PowerShell writes UTF-16.

It is for files and standard input. The bodies of requests must be UTF-8.
"""

from __future__ import annotations

import json


def as_utf8(content: bytes) -> bytes:
    """Return text in UTF-8, UTF-16 or UTF-32 as UTF-8, without a byte-order mark.

    Other content is returned as it is, so the caller's decoder reports it.
    """
    try:
        # This looks for a byte-order mark or for zero bytes, so it fits any text.
        return content.decode(json.detect_encoding(content)).encode()
    except UnicodeDecodeError:
        return content
