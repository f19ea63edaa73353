"""Text as editors and shells save it: Notepad adds a byte-order mark, and PowerShell writes UTF-16.

It is for files and standard input. The bodies of requests must be UTF-8.
"""

from __future__ import annotations

import io
import json
from typing import IO, Any


def open_text(file: IO[bytes], errors: str = "strict") -> IO[str]:
    """Read UTF-8, UTF-16 or UTF-32 as it arrives. Line ends stay, and a byte-order mark goes."""
    source: Any = file
    buffered = source if isinstance(source, io.BufferedReader) else io.BufferedReader(source)
    return io.TextIOWrapper(buffered, json.detect_encoding(buffered.peek()), errors, newline="")


def text_of(content: bytes, errors: str = "strict") -> str:
    """The same for the content of a whole file."""
    return open_text(io.BytesIO(content), errors).read()
