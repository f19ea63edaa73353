"""The logger behind `context.log`."""

from __future__ import annotations

import logging
from collections.abc import MutableMapping
from typing import TYPE_CHECKING, Any

from quorate.worker.steps.errors import is_saved
from quorate.worker.steps.interpreter import compensation

if TYPE_CHECKING:
    from quorate.worker.context import Context

SECRETS_FIELD = "_quorate_secrets"  # A log record's field; no log handler ever sees it.

log = logging.getLogger("quorate.task")


class TaskLog(logging.LoggerAdapter[logging.Logger]):
    """A logger that begins each message with the task's id, and is silent during a replay."""

    context: Context | None = None

    def isEnabledFor(self, level: int) -> bool:  # noqa: N802 - Python's name.
        if self.context is not None and self.context.is_replaying:
            error = compensation.current().error
            if not isinstance(error, Exception) or is_saved(error):  # Other errors may be new.
                return False
        return super().isEnabledFor(level)

    def process(
        self, msg: Any, kwargs: MutableMapping[str, Any]
    ) -> tuple[Any, MutableMapping[str, Any]]:
        task_id = self.extra["task_id"] if self.extra else ""
        # The caller may be a thread of the handler's own, which lacks the run's context variables.
        kwargs["extra"] = {**(self.extra or {}), **(kwargs.get("extra") or {})}
        if self.context is not None and self.context._secrets is not None:
            kwargs["extra"][SECRETS_FIELD] = self.context._secrets
        return f"task {task_id}: {msg}", kwargs
