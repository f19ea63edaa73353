"""The output of `quorate up`: one line per event, as text or JSON.

This module only prints. It uses colours only on a terminal, and only if NO_COLOR is not set.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from typing import Any, Protocol

from rich.console import Console
from rich.text import Text

from quorate.runtime.terminal import echo, escaped, json_line

# Matches a line of a child's log. A terminal shows only the message, coloured by level.
_LOG_LINE = re.compile(r"^\S+Z (?P<level>[A-Z]+) \S+ \S+ (?P<message>.*)$")
# Matches the fields of a run, which follow the message.
_TASK_FIELDS = re.compile(r" task_id=(?P<id>.+?) task_type=.+? attempt=\d+")
_BREAK = r"\n"  # How the log writes a line break.
_STYLES = {"WARNING": "yellow", "ERROR": "bold red", "CRITICAL": "bold red"}
_COLOURS = ("cyan", "green", "magenta", "blue", "yellow", "bright_cyan", "bright_green")


def is_routine(line: str) -> bool:
    """Whether a line of a child's log has level DEBUG or INFO."""
    match = _LOG_LINE.match(line)
    return match is not None and match["level"] in {"DEBUG", "INFO"}


def _without_repeated_task(message: str) -> str:
    """Remove the task's fields if the message begins with the task's id anyway."""
    match = _TASK_FIELDS.search(message)
    if match is None or not message.startswith(f"task {match['id']}"):
        return message
    return message[: match.start()] + message[match.end() :]


def _without_traceback(message: str) -> str:
    """Shorten the message's traceback to its last line. The log file keeps the whole traceback."""
    head, *lines = message.split(_BREAK)
    if not any(line.endswith("Traceback (most recent call last):") for line in lines):
        return message
    raised = [line for line in lines if re.match(r"[\w.]+(:|$)", line)]
    return f"{head}: {raised[-1]}" if raised else head


class Narrator(Protocol):
    """Prints events and output, as text or as JSON."""

    def say(self, event: str, text: str, **fields: Any) -> None:
        """Report an event: *text* for people, *event* and *fields* for programs."""

    def line(self, process: str, line: str) -> None:
        """Print a line that a child process wrote."""


@contextlib.contextmanager
def _ignoring_output_errors() -> Iterator[None]:
    """Ignore output errors such as a full disk, but not a broken pipe, which stops the cluster."""
    try:
        yield
    except BrokenPipeError:
        raise
    except OSError:
        pass


class HumanNarrator:
    """Prints text for people. Each line of a child's output begins with the child's name."""

    def __init__(self, console: Console | None = None) -> None:
        self._console = console or Console(highlight=False, soft_wrap=True)
        self._colours: dict[str, str] = {}

    def say(self, event: str, text: str, **_fields: Any) -> None:
        """Print the text; failures in red."""
        is_failure = event in {"died", "failed", "app_failed", "schedules_failed"}
        self._print((text, "bold red" if is_failure else "bold"))

    def line(self, process: str, line: str) -> None:
        """Print the process's name and the line, without time, logger and traceback."""
        colour = self._colours.setdefault(process, _COLOURS[len(self._colours) % len(_COLOURS)])
        match = _LOG_LINE.match(line)
        message = _without_traceback(_without_repeated_task(match["message"])) if match else line
        style = _STYLES.get(match["level"], "dim") if match else "dim"
        self._print((f"  {process:<8} ", colour), (message, style))

    def _print(self, *parts: tuple[str, str]) -> None:
        with _ignoring_output_errors():
            self._console.print(Text.assemble(*((escaped(text), style) for text, style in parts)))


class JsonNarrator:
    """Prints one JSON object per line."""

    def say(self, event: str, text: str, **fields: Any) -> None:
        self._print({"event": event, **fields, "text": text.strip()})

    def line(self, process: str, line: str) -> None:
        self._print({"event": "line", "process": process, "line": line})

    @staticmethod
    def _print(row: dict[str, Any]) -> None:
        with _ignoring_output_errors():
            echo(json_line(row))
