"""Store what workers register besides their sessions: options of types, and their abilities.

If the cluster's state machine version does not support an option or ability yet, the command that
stores it is kept in memory here, and proposed after the cluster upgrade.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Hashable
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from typing import Any, NamedTuple

from quorate.cluster.errors import QuorateError
from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.model import WorkerStatus
from quorate.cluster.state_machine.new_task import TypeOptions
from quorate.cluster.state_machine.rule_versions import (
    BATCH_HANDLERS_FROM,
    OPTIONS_KEPT_FROM,
    REPLAY_FROM,
    STEPS_FROM,
    THIRD_REPLAY_FROM,
)
from quorate.cluster.state_machine.scheduling.commands import Register, SetTypeOptions
from quorate.cluster.state_machine.scheduling.queries import GetTypeOptions, GetWorker, WorkerView
from quorate.cluster.state_machine.step_values import FIRST_REPLAY, newest_replay
from quorate.gateway.schema.outcomes import after_step

POLL_SECONDS = 0.25  # How often to check whether the cluster was upgraded.
WAITING_MAX = 1_000  # For each kind of waiting command. If there are more, the oldest is dropped.

_log = logging.getLogger(__name__)

_MakeCommand = Callable[[], Command[Any] | None]  # Returns None if the command is no longer needed.


class Abilities(NamedTuple):
    """What a worker can do beyond running ordinary tasks."""

    runs_steps: bool = False
    takes_large: bool = False
    replay: int = FIRST_REPLAY

    def are_set_on(self, worker: WorkerView | Register) -> bool:
        """Whether *worker* has all of them. `>=` fits the flags too, since True > False."""
        return all(getattr(worker, name) >= value for name, value in self._asdict().items())


NO_ABILITIES = Abilities()
# The versions that bring new abilities. At each, a worker gets those that the version allows.
_ABILITIES_FROM = (STEPS_FROM, REPLAY_FROM, THIRD_REPLAY_FROM)
# The options of types that need a later version than the others, the newest first.
_LATER_OPTIONS = {"batch": BATCH_HANDLERS_FROM, "notify": STEPS_FROM}


class _Waiting(NamedTuple):
    """Commands of one kind that wait for a state machine *version*, keyed by what they change."""

    version: int
    commands: dict[Hashable, _MakeCommand]


class Registrations:
    """What workers have registered through this node."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._options = _Waiting(OPTIONS_KEPT_FROM, {})
        self._later = {name: _Waiting(version, {}) for name, version in _LATER_OPTIONS.items()}
        self._abilities = [_Waiting(version, {}) for version in _ABILITIES_FROM]
        self._task: asyncio.Task[None] | None = None  # Waits for the cluster upgrade.

    @asynccontextmanager
    async def registering(
        self,
        command: SetTypeOptions | None,
        worker_id: str,
        audited: Callable[[Command[Any]], Command[Any]],
    ) -> AsyncIterator[None]:
        """Store the options, if any, of the worker that the body of this context registers.

        They are stored first, so that they apply once the worker is listed. The options of a lost
        worker, whose registration will be refused, are ignored. *audited* adds their audit record.

        Raises:
            QuorateError: see `Replica.propose`; storing the same options again is safe.
        """
        machine = self._replica.machine
        worker = None if command is None else machine.answer(GetWorker(worker_id))
        if command is None or (worker is not None and worker.status is WorkerStatus.LOST):
            yield
            return
        supported = self._without_later_options(command)
        if machine.version >= OPTIONS_KEPT_FROM:
            await self._replica.propose(audited(supported))
            with after_step("the options of the task types were stored"):
                yield
        else:
            yield
            self._defer(self._options, supported.types, lambda: supported)

    def enable(self, worker_id: str, abilities: Abilities) -> None:
        """Store the abilities of a worker, if it has registered without them."""
        if abilities == NO_ABILITIES:
            return
        worker = self._replica.machine.answer(GetWorker(worker_id))
        for waiting in self._abilities:
            replay = min(abilities.replay, newest_replay(waiting.version))
            supported = abilities._replace(replay=replay)
            # This node may not know the worker yet.
            if worker is None or not supported.are_set_on(worker):
                make = partial(self._abilities_command, worker_id, supported)
                self._defer(waiting, worker_id, make)

    async def close(self) -> None:
        """Stop waiting for the cluster upgrade."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)

    def _without_later_options(self, command: SetTypeOptions) -> SetTypeOptions:
        """Return *command* as the cluster's version allows it, and defer the options it lacks.

        *command* also replaces the options that were deferred earlier for the same types.
        """
        for name, waiting in self._later.items():
            for type_ in (*command.types, *(entry.type for entry in command.options)):
                waiting.commands.pop(type_, None)
            if self._replica.machine.version >= waiting.version:
                continue
            unset: dict[str, Any] = {name: None}
            options = tuple(entry._replace(**unset) for entry in command.options)
            for full, supported in zip(command.options, options, strict=True):
                if full != supported:
                    self._defer(waiting, full.type, partial(self._options_command, supported, full))
            command = replace(command, options=options)
        return command

    def _options_command(self, supported: TypeOptions, full: TypeOptions) -> SetTypeOptions | None:
        """The command that stores the *full* options, unless other ones were stored meanwhile."""
        is_replaced = supported not in self._replica.machine.answer(GetTypeOptions((full.type,)))
        return None if is_replaced else SetTypeOptions((full.type,), (full,))

    def _abilities_command(self, worker_id: str, abilities: Abilities) -> Register | None:
        """The command that registers the worker again with *abilities*, if it still lacks them."""
        worker = self._replica.machine.answer(GetWorker(worker_id))
        if worker is None or abilities.are_set_on(worker) or worker.status is WorkerStatus.LOST:
            return None
        served = (worker.queues, worker.types, worker.tags)
        return Register(
            worker_id, worker.name, *served, worker.slots, worker.node, **abilities._asdict()
        )

    def _defer(self, waiting: _Waiting, key: Hashable, make: _MakeCommand) -> None:
        commands = waiting.commands
        commands.pop(key, None)  # So that the new command becomes the newest.
        commands[key] = make
        if len(commands) > WAITING_MAX:
            del commands[next(iter(commands))]
        if self._task is None:
            self._task = asyncio.create_task(self._store_later())

    async def _store_later(self) -> None:
        # Oldest version first: `_options_command` expects that the earlier options are stored.
        kinds = (self._options, *reversed(self._later.values()), *self._abilities)
        while any(kind.commands for kind in kinds):
            await asyncio.sleep(POLL_SECONDS)
            try:
                for kind in kinds:
                    await self._store(kind)
            except QuorateError as error:
                _log.info("storing what workers have registered failed, retrying: %s", error)
        self._task = None

    async def _store(self, waiting: _Waiting) -> None:
        while waiting.commands and self._replica.machine.version >= waiting.version:
            key, make = next(iter(waiting.commands.items()))
            if (command := make()) is not None:
                await self._replica.propose(command)
            if waiting.commands.get(key) is make:  # A newer one may have replaced it meanwhile.
                del waiting.commands[key]
