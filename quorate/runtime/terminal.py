"""Everything that Quorate prints goes through this module, which escapes control characters.

No other module may write to standard output or standard error (`tests/test_architecture.py`). So
no text from a task, a file or a server can control the terminal, whichever command prints it.
"""

from __future__ import annotations

import io
import json
import os
import re
import sys
from collections.abc import Callable
from typing import Any, TextIO

from quorate.base.system import outputs
from quorate.base.system.support import IS_POSIX

# The control characters except line feeds and tabs; the characters that reorder or break lines of
# text; and lone surrogates, which some streams write as raw bytes.
_CONTROLLING = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")


def escaped(text: str) -> str:
    """Return *text* with its control characters escaped, as in `\\x1b` and `\\u009b`.

    JSON stays valid and keeps its value, because the characters that JSON allows in a string are
    escaped in its notation. Escaping twice changes nothing.
    """
    return _CONTROLLING.sub(_escape, text)


def escaped_line(text: str) -> str:
    """Like `escaped`, but also for line feeds and tabs."""
    return escaped(text).replace("\n", "\\n").replace("\t", "\\t")


def json_line(value: object, *, default: Callable[[Any], object] | None = None) -> str:
    """Return *value* as one line of JSON that the encoding of standard output can represent."""
    is_unicode = "utf" in (sys.stdout.encoding or "utf-8").lower()
    return json.dumps(value, ensure_ascii=not is_unicode, default=default)


def echo(*lines: object, err: bool = False) -> None:
    """Print each argument as exactly one line, on standard output or, with *err*, error."""
    echo_text("\n".join(escaped_line(str(line)) for line in lines), err=err)


def echo_text(text: object, *, err: bool = False, end: str = "\n") -> None:
    """Like `echo`, for a text that keeps its line feeds and tabs, such as a traceback."""
    _write(sys.stderr if err else sys.stdout, escaped(f"{text}{end}"))


def echo_heading(text: str) -> None:
    """Print a line, in bold if standard output is a terminal and `NO_COLOR` is not set."""
    # A console of Windows may show escape codes as text.
    if IS_POSIX and sys.stdout.isatty() and not os.environ.get("NO_COLOR"):
        _write(sys.stdout, f"\x1b[1m{escaped_line(text)}\x1b[0m\n")
    else:
        echo(text)


def echo_progress(text: str, *, is_last: bool) -> None:
    """Replace the line of progress on standard error, if that is a terminal."""
    if sys.stderr is not None and sys.stderr.isatty():
        _write(sys.stderr, f"\r{escaped_line(text)}" + ("\n" if is_last else ""))


def _write(stream: TextIO | None, text: str) -> None:
    if stream is not None:  # The process may have been started with the stream closed.
        outputs.write(stream, text)


def _escape(match: re.Match[str]) -> str:
    character = match[0]
    return repr(character)[1:-1] if character < " " else f"\\u{ord(character):04x}"


def _escape_unencodable() -> None:
    """Let standard output escape the characters that its encoding lacks, as standard error does."""
    if isinstance(sys.stdout, io.TextIOWrapper) and "utf" not in sys.stdout.encoding.lower():
        sys.stdout.reconfigure(errors="backslashreplace")


class _Unwritable(io.TextIOWrapper):
    """Occupies the descriptor of a closed standard output, so that no other file gets it."""


def prepare_command_output() -> None:
    """Let a command print any text, and let it fail if its standard output is closed."""
    if sys.stdout is None:
        sys.stdout = _Unwritable(os.fdopen(os.open(os.devnull, os.O_RDONLY), "wb"))
    _escape_unencodable()


def prepare_log_output() -> None:
    """Let a node or a worker print any text. Windows uses UTF-8 only for a console."""
    if isinstance(sys.stdout, _Unwritable):
        sys.stdout.close()
    if sys.stdout is None or isinstance(sys.stdout, _Unwritable):  # As with `pythonw`, or `>&-`.
        sys.stdout = outputs.open_null(1)
    if sys.stderr is None:
        sys.stderr = outputs.open_null(2)
    for stream in (sys.stdout, sys.stderr):
        if not IS_POSIX and isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(encoding="utf-8", errors="backslashreplace")
    _escape_unencodable()
