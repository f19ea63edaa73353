"""Status messages on standard output."""

from __future__ import annotations

from quorate.runtime.terminal import echo


class Updates:
    """Prints status messages if they are enabled."""

    def __init__(self, are_displayed: bool) -> None:
        self._are_displayed = are_displayed

    def say(self, text: str) -> None:
        """Print one line. Several threads may print at once."""
        if self._are_displayed:
            echo(text)
