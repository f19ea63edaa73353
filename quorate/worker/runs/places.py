"""Finds the line of the user's code at which a run stands. It reads no variable of the run."""

from __future__ import annotations

import asyncio
import sys
import threading
import traceback
from collections.abc import Iterable, Iterator
from pathlib import PurePath
from types import FrameType
from typing import Any

from quorate.base.values.constants import PLACE_CHARACTERS_MAX
from quorate.runtime.thread_frames import current_frames
from quorate.worker.exceptions import encodable

LONG_RUN_SECONDS = 60.0  # Heartbeats name the place of a run from this age on.
_INSTALLED = frozenset({"site-packages", "dist-packages"})


def place_of(runners: Iterable[threading.Thread | asyncio.Future[Any] | None]) -> str | None:
    """Such as `orders.py:12 in fetch`, for the first of *runners* that is in the user's code.

    If the user's code is installed like a library, this is the line of the handler itself.
    """
    for runner in runners:
        frames = [frame for frame in _stack(runner) if not _is_python_or_quorate(frame)]
        own = [frame for frame in frames if _INSTALLED.isdisjoint(_path(frame).parts)]
        if frames:
            frame = own[-1] if own else frames[0]
            place = f"{_path(frame).name}:{frame.f_lineno} in {frame.f_code.co_name}"
            return encodable(place)[:PLACE_CHARACTERS_MAX]
    return None


def _stack(runner: threading.Thread | asyncio.Future[Any] | None) -> Iterator[FrameType]:
    """The frames, the outermost first."""
    if isinstance(runner, threading.Thread) and (top := current_frames().get(runner.ident or 0)):
        yield from reversed([frame for frame, _ in traceback.walk_stack(top)])
    elif isinstance(runner, asyncio.Task):
        coroutine: Any = runner.get_coro()
        while frame := getattr(coroutine, "cr_frame", None):
            yield frame
            coroutine = coroutine.cr_await


def _is_python_or_quorate(frame: FrameType) -> bool:
    package = str(frame.f_globals.get("__name__")).partition(".")[0]
    return package == "quorate" or package in sys.stdlib_module_names


def _path(frame: FrameType) -> PurePath:
    return PurePath(frame.f_code.co_filename)
