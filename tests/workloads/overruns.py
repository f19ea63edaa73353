"""Tracks overruns: runs that have timed out, but that their workers still report as running.

It checks nothing itself: the checkers of limits, keys and schedules count these runs. It uses only
commands and events, and reads the clock and the lease settings from the state machine.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from quorate.base.values.events import Event
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.scheduling.commands import Heartbeat
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks.commands import Complete, CompleteBatch, Fail, Release
from quorate.cluster.state_machine.workflows.commands import Restart, Suspend


@dataclass(slots=True)
class Overrun:
    """A run that has timed out and is still running."""

    leased: Event  # The event with which it began.
    heard_ms: int  # When it timed out, or when its worker last listed it.


class Overruns:
    """The current overruns. If an entry ends one, it counts as over from that entry's start."""

    def __init__(self) -> None:
        self.by_token: dict[int | None, Overrun] = {}
        self._leased: dict[str | None, Event] = {}  # The newest lease of each task.
        self._commands: Sequence[Command[Any]] = ()

    def begin_entry(self, state: State, commands: Sequence[Command[Any]]) -> None:
        """Drop the overruns that an entry ends. Call this before `note_event` for its events.

        *state* is the state after the entry.
        """
        self._commands = commands
        for token, overrun in list(self.by_token.items()):
            due_ms = max(overrun.heard_ms + state.lease_ms, state.grace_until_ms)
            if due_ms <= state.now.cluster_ms or self._is_over(state, overrun):
                del self.by_token[token]

    def note_event(self, state: State, event: Event) -> Overrun | None:
        """Take note of an event. Return the overrun that begins with it, if any."""
        if event.kind == "leased":
            self._leased[event.task_id] = event
        elif event.kind in ("worker_lost", "worker_left"):
            runs = self.by_token.items()
            self.by_token = {k: v for k, v in runs if v.leased.worker_id != event.worker_id}
        elif event.error == "timeout":
            overrun = Overrun(self._leased.pop(event.task_id), event.time_ms)
            if not self._is_over(state, overrun):
                self.by_token[event.lease_token] = overrun
                return overrun
        return None

    def _is_over(self, state: State, overrun: Overrun) -> bool:
        """Whether a command of this entry ends the run. A heartbeat that lists it renews it."""
        leased = overrun.leased
        run = leased.task_id, leased.lease_token
        for command in self._commands:
            if isinstance(command, Complete | Fail | Release | Suspend | Restart):
                if (command.task_id, command.lease_token) == run:
                    return True
            elif isinstance(command, CompleteBatch):
                if run in [(task_id, token) for task_id, token, _ in command.results]:
                    return True
            elif isinstance(command, Heartbeat) and command.worker_id == leased.worker_id:
                if leased.lease_token in command.lease_tokens:
                    overrun.heard_ms = state.now.cluster_ms
                elif command.names_leases and (
                    leased.time_ms + state.heartbeat_ms <= state.now.cluster_ms
                ):
                    return True  # The worker has had time to learn of the lease, but omits it.
        return False
