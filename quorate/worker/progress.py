"""The form in which nodes store the progress and the checkpoint of a task. It does no I/O."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

_KEYS = {"progress", "checkpoint"}


def _has_checkpoint(value: Any) -> bool:
    return isinstance(value, dict) and "checkpoint" in value and value.keys() <= _KEYS


@dataclass(frozen=True, slots=True)
class Progress:
    """The progress and the checkpoint of a task, each None if there is none.

    The cluster stores both as one value, which the next attempt gets. Without a checkpoint, this
    value is the progress itself. With a checkpoint, it is an object with the key `checkpoint` and,
    if there is progress, the key `progress`.
    """

    value: Any = None
    checkpoint: Any = None

    @classmethod
    def read(cls, stored: Any) -> Progress:
        """Decode the value left by an earlier attempt. Only its checkpoint is used."""
        return cls(checkpoint=stored["checkpoint"]) if _has_checkpoint(stored) else NO_PROGRESS

    def serialize(self) -> Any:
        """Return the value that the cluster stores."""
        # Progress that looks like a checkpoint is wrapped too, so that nobody takes it for one.
        if self.checkpoint is None and not _has_checkpoint(self.value):
            return self.value
        if self.value is None:
            return {"checkpoint": self.checkpoint}
        return {"progress": self.value, "checkpoint": self.checkpoint}


NO_PROGRESS = Progress()
