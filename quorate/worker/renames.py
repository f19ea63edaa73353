"""Validates the `@task` options `former_names` and `renamed_steps`, and the names of steps."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from quorate.conversion.annotations import short_repr
from quorate.protocol.wire.step_names import NAME_CHARACTERS_MAX, saved_name

GIVEN_CHARACTERS_MAX = 1_000_000  # Of a step's name, before it is cut.


def checked_types(name: str, former: Iterable[str]) -> tuple[str, ...]:
    """Return the `former_names` of the task type *name*.

    Raises:
        TypeError, ValueError: they are not a list of other names.
    """
    if not isinstance(former, list | tuple) or not all(isinstance(e, str) and e for e in former):
        raise TypeError(
            f"former_names of {name!r} must be a list of names, not {short_repr(former)}"
        )
    if name in former:
        raise ValueError(f"former_names of {name!r} has that name itself: list only earlier ones")
    return tuple(former)


def checked_steps(name: str, renamed: Mapping[str, str | None] | None) -> dict[str, str | None]:
    """Return the `renamed_steps` of the task type *name*.

    Raises:
        TypeError, ValueError: it does not map former names of steps to today's, or to None.
    """
    if renamed is None:
        return {}
    owner = f"renamed_steps of {name!r}"
    if not isinstance(renamed, Mapping):
        raise TypeError(
            f"{owner} must be like {{'former name': 'new name'}}, not {short_repr(renamed)}"
        )
    for former, new in renamed.items():
        check_step_name(former, f"{owner}: a name")
        if new is not None:
            check_step_name(new, f"{owner}: a name")
        if new in renamed:
            raise ValueError(
                f"{owner} has {new!r} as a former and as a new name: map each former name to the"
                " one that the code uses today"
            )
    return {saved_name(former): new and saved_name(new) for former, new in renamed.items()}


def check_step_name(name: object, what: str) -> None:
    """Raise `ValueError` unless a step or a scope may have this *name*."""
    if not (isinstance(name, str) and 0 < len(name) <= GIVEN_CHARACTERS_MAX):
        limit = f"{GIVEN_CHARACTERS_MAX:,} characters"
        raise ValueError(f"{what} must be a text of 1 to {limit}, not {short_repr(name)}")


def check_plain_name(name: object, what: str) -> None:
    """Raise `ValueError` unless a signal or a patch may have this *name*, which is not escaped."""
    is_short = isinstance(name, str) and 0 < len(name) <= NAME_CHARACTERS_MAX
    if not (is_short and saved_name(str(name)) == name):
        raise ValueError(
            f"{what} must have 1 to {NAME_CHARACTERS_MAX} characters, without '#' and ':',"
            f" not {short_repr(name)}"
        )
