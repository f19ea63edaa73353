"""Plants a bug by replacing a function of the product while a context manager is open.

The product itself contains no flags that enable bugs. If the replaced function no longer exists,
planting the bug fails.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Any, NamedTuple

from quorate.base.compiled import INTERPRETED, is_compiled
from quorate.cluster.state_machine.handlers import COMMANDS

Patch = Callable[[ExitStack], None]


class Planted(NamedTuple):
    """One planted bug."""

    name: str
    removes: str  # The rule that it breaks.
    patch: Patch
    # A workload profile that exposes the bug quickly, or None if runs without a profile find it.
    profile: str | None
    # The name of its file in `bugs`, or of its workload's folder. Empty outside the catalogue.
    group: str = ""


PLANTED: dict[str, Planted] = {}


def planted(
    name: str, removes: str, *, profile: str | None = None, group: str | None = None
) -> Callable[[Patch], Patch]:
    """Return a decorator that adds a patch function to the catalogue, under a new *name*.

    The *group* defaults to that of the module in which the patch function is defined.
    """

    def register(patch: Patch) -> Patch:
        if name in PLANTED:
            raise ValueError(f"two planted bugs have the name {name!r}")
        PLANTED[name] = Planted(name, removes, patch, profile, group or _group_of(patch))
        return patch

    return register


def replace(stack: ExitStack, owner: Any, name: str, make: Callable[[Any], Any]) -> None:
    """Replace an attribute of *owner* with `make(original)`. The attribute may be inherited."""
    _check_interpreted()
    definers = [base for base in getattr(owner, "__mro__", (owner,)) if name in vars(base)]
    assert definers, f"{owner} has no {name} any more: update the bug that replaces it"
    definer = definers[0]
    original = vars(definer)[name]
    stack.callback(setattr, definer, name, original)
    setattr(definer, name, make(original))


def wrap(stack: ExitStack, owner: Any, name: str, wrapper: Callable[..., Any]) -> None:
    """Replace a function or a method by *wrapper*, whose first argument is the original."""
    replace(stack, owner, name, lambda old: lambda *args, **kwargs: wrapper(old, *args, **kwargs))


def replace_entry(
    stack: ExitStack, table: dict[Any, Any], key: Any, make: Callable[[Any], Any]
) -> None:
    """Replace the value of *key* in *table* by `make(original)`."""
    original = table[key]
    stack.callback(table.__setitem__, key, original)
    table[key] = make(original)


def replace_command(stack: ExitStack, kind: type[Any], make: Callable[[Any], Any]) -> None:
    """Replace the state machine's handler for commands of *kind* by `make(original)`."""
    _check_interpreted()
    replace_entry(stack, COMMANDS, kind, lambda old: old._replace(handler=make(old.handler)))


def wrap_command(stack: ExitStack, kind: type[Any], wrapper: Callable[..., Any]) -> None:
    """Like `wrap`, for the handler of commands of *kind*."""
    replace_command(stack, kind, lambda original: partial(wrapper, original))


def constant(value: Any) -> Callable[[Any], Any]:
    """Return an argument for `replace` that makes the replaced function always return *value*."""
    return lambda _original: lambda *_args, **_kwargs: value


def _group_of(patch: Patch) -> str:
    *_, folder, file = patch.__module__.split(".")
    return (file if folder == "bugs" else folder).replace("_", "-")


def _check_interpreted() -> None:
    if is_compiled():
        raise RuntimeError(f"bugs cannot be planted in compiled modules: set {INTERPRETED}=1")
