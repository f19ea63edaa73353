"""`context.meta`: a dict that warns when a handler changes it, because no change is stored."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from quorate.runtime.mistakes import warn

_NOT_STORED = (
    "a change of context.meta is not stored, and nobody outside this run sees it: report with"
    " context.progress(value), or keep a value for the next attempt with context.checkpoint(value)"
)


def _warn_on_change(method: Callable[..., Any]) -> Any:
    def change(meta: RunMeta, /, *arguments: Any, **keywords: Any) -> Any:
        before = dict(meta)
        result = method(meta, *arguments, **keywords)
        if meta != before:
            warn(_NOT_STORED)
        return result

    return change


class RunMeta(dict[str, str]):
    """The `meta` of a run. Its copies are plain dicts."""

    __slots__ = ()

    __setitem__ = _warn_on_change(dict.__setitem__)
    __delitem__ = _warn_on_change(dict.__delitem__)
    __ior__ = _warn_on_change(dict.__ior__)
    clear = _warn_on_change(dict.clear)
    pop = _warn_on_change(dict.pop)
    popitem = _warn_on_change(dict.popitem)
    setdefault = _warn_on_change(dict.setdefault)
    update = _warn_on_change(dict.update)

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (dict(self),)
