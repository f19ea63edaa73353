"""Check tasks against the handlers of an application. It sends nothing."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any

from quorate.base.errors import EncryptionError
from quorate.cli.commands.batches import PlacedTask, task_of
from quorate.cli.commands.cells import Notation
from quorate.cli.commands.records import Unreadable, rows_or_json_records
from quorate.cli.commands.rows import Rows
from quorate.client.declarations import units_by_name
from quorate.client.submissions import comparable
from quorate.worker.context import NotStarted
from quorate.worker.handler import Handler
from quorate.worker.loading.handlers import load_handlers

MISTAKES_MAX = 10  # How many mistakes of a file are shown.


class Application:
    """The handlers of some modules."""

    def __init__(self, modules: Iterable[str]) -> None:
        """Import the modules.

        Raises:
            ConfigurationError: a module was not found, or has no handler.
        """
        self._handlers = load_handlers(modules)

    def handler_of(self, type_: object) -> Handler[..., Any]:
        """Return the handler of a task type.

        Raises:
            Unreadable: there is none.
        """
        if not isinstance(type_, str) or type_ not in self._handlers:
            known = ", ".join(sorted(self._handlers))
            raise Unreadable(f"--app has no handler for the type {type_!r}, only for {known}")
        return self._handlers[type_]

    def prepare(self, task: dict[str, Any], options: Mapping[str, Any]) -> None:
        """Check a request body as a worker would, and encrypt its `Encrypted` arguments in place.

        *options* are the task options that the user has set.

        Raises:
            Unreadable: the worker would refuse the task.
        """
        handler = self.handler_of(task.get("type"))
        try:
            arguments = handler.read_unsent(handler.bind(task.get("data"), task.get("argument")))
            if limits := task.get("limits"):
                task["limits"] = units_by_name(handler.using(limits=limits).options["limits"])
            if handler.takes_encrypted:
                submission = handler.submission_by_name(arguments)
                task.update(data=comparable(submission.data, options), argument=submission.argument)
        except (NotStarted, EncryptionError, TypeError) as error:
            raise Unreadable(str(error)) from None

    def whole_tasks(self, tasks: Iterable[PlacedTask]) -> list[PlacedTask]:
        """Return the tasks if all of them fit their handlers.

        Raises:
            Unreadable: with the first mistakes, each on its own line.
        """
        tasks, mistakes = list(tasks), []
        for place, task in tasks:
            try:
                self.prepare(task, task)
            except Unreadable as error:
                mistakes.append(f"{place}: {error}")
        _raise_if_any(mistakes)
        return tasks

    def tasks_of_type(
        self,
        type_: str,
        file: Iterable[bytes],
        options: Mapping[str, Any],
        notation: Notation,
        skipped: Collection[str] = (),
    ) -> list[PlacedTask]:
        """Return a task for each record if all are valid. CSV cells get the handler's types.

        Raises:
            Unreadable: with the first mistakes, each on its own line.
        """
        handler = self.handler_of(type_)
        rows, options = Rows(handler, notation), {**handler.options, **options}
        tasks: list[PlacedTask] = []
        mistakes: dict[str, str] = {}
        for place, value, is_row in rows_or_json_records(file, skipped, rows.is_column):
            try:
                task = task_of(type_, rows.data_of(value) if is_row else value, options)
                self.prepare(task, options)
            except (ValueError, Unreadable) as error:
                mistakes.setdefault(str(error), f"{place}: {error}")  # Each message only once.
            else:
                tasks.append((place, task))
        _raise_if_any(list(mistakes.values()))
        return tasks


def _raise_if_any(mistakes: list[str]) -> None:
    if len(mistakes) > MISTAKES_MAX:
        mistakes[MISTAKES_MAX:] = [f"and {len(mistakes) - MISTAKES_MAX:,} more"]
    if mistakes:
        raise Unreadable("\n".join(mistakes))
