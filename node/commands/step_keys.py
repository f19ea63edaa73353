"""The choice between the old step keys and new ones, in the commands that retry.

An old key can at worst repeat an error, while a new one can repeat a payment. So all advice says
`quorate resume`, which keeps the keys.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from typing import Any

import click

from quorate.runtime.terminal import echo

_KEEP = click.option(
    "--keep-keys",
    is_flag=True,
    help="Let the local steps that have failed keep their step keys, also in children. Try this "
    "first, because a new key can repeat a payment.",
)
_NEW = click.option(
    "--new-keys",
    is_flag=True,
    help="Give new step keys to the local steps that have raised, unless their outcome is unknown. "
    "This is the default in a script. A terminal asks.",
)


def key_options(command: Callable[..., int]) -> Callable[..., int]:
    """Add both options. The command gets `keep_keys`, which is None if neither was given."""

    @wraps(command)
    def with_choice(*, keep_keys: bool, new_keys: bool, **options: Any) -> int:
        if keep_keys and new_keys:
            raise click.UsageError("--keep-keys cannot be combined with --new-keys")
        return command(keep_keys=keep_keys if keep_keys or new_keys else None, **options)

    return _KEEP(_NEW(with_choice))


def ask_to_keep_keys() -> bool:
    """Let the user choose on the terminal. Enter keeps the keys."""
    echo(
        "A new step key can repeat the side effect of a failed step, such as a payment.",
        "Choose new keys only if the old keys have brought the same error back.",
        err=True,
    )
    choices = click.Choice(["keep", "new"], case_sensitive=False)
    return bool(click.prompt("Step keys", type=choices, default="keep", err=True) == "keep")


def choose_keys(*, asks: bool) -> bool:
    """Whether a bulk retry without either option keeps the keys. In a script, it does not."""
    if asks:
        return ask_to_keep_keys()
    echo(
        "quorate: in workflows, a step that has raised gets a new step key, which can repeat its"
        " side effect. `quorate resume` keeps the keys",
        err=True,
    )
    return False
