"""What an operator has stopped: the whole cluster, or the submissions of some types or tenants.

`mode.py` and `refused_types.py` change these records. Each affected rule checks them itself.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.cluster.state_machine.commands import Refusal, Refused

REFUSED_TYPES_MAX: Final = 1_000


class Restriction(NamedTuple):
    """When, why and by whom something was stopped."""

    since_ms: int  # Calendar time.
    reason: str | None
    by: str | None


class Maintenance:
    """The maintenance mode, and the refused types. Each is independent of the other."""

    __slots__ = ("erasing", "mode", "refused_types")

    def __init__(self) -> None:
        self.mode: Restriction | None = None  # None while the mode is off.
        self.refused_types: dict[str, Restriction] = {}
        self.erasing: dict[str, str] = {}  # The tenant of each unfinished erasure, by its id.

    def refuse_work(self) -> Refused | None:
        """The refusal of a submission or a signal, if the mode is on."""
        if self.mode is None:
            return None
        detail = f"the cluster is in maintenance mode{_format_reason(self.mode)}: try again later"
        return Refused(Refusal.IN_MAINTENANCE, detail)

    def refuse_type(self, type_: str) -> Refused | None:
        """The refusal of a new task of this type, if an operator has asked for that."""
        restriction = self.refused_types.get(type_)
        if restriction is None:
            return None
        detail = f"an operator has refused tasks of the type {type_}{_format_reason(restriction)}"
        return Refused(Refusal.TYPE_REFUSED, detail)

    def refuse_submission(self, types: list[str]) -> Refused | None:
        """The refusal of a client's submission with tasks of these *types*, if there is one."""
        return self.refuse_types(types) or self.refuse_work()

    def refuse_types(self, types: list[str]) -> Refused | None:
        """The refusal of the first of these *types* that an operator has refused."""
        for type_ in types:
            if type_ in self.refused_types:
                return self.refuse_type(type_)
        return None

    @property
    def is_restricting(self) -> bool:
        """Whether any submission is refused."""
        return self.mode is not None or bool(self.refused_types)


def _format_reason(restriction: Restriction) -> str:
    return "" if restriction.reason is None else f" ({restriction.reason})"
