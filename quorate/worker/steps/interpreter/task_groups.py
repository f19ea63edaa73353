"""Lets a `TaskGroup` take back its cancellation, as it does itself from Python 3.13 on.

1. A member fails while the group's task waits at the end of the block. The group cancels that task.
2. The group swallows the `CancelledError`, but does not call `uncancel`.
3. So a timeout takes its own cancellation for another's, and raises no `TimeoutError`.

It must do nothing on newer Pythons, whose private names may still change.
"""

from __future__ import annotations

import asyncio
import sys
import weakref
from typing import Any

IS_NEEDED = sys.version_info < (3, 13)

# The groups that have cancelled their task at the end of the block, and owe it an `uncancel`.
_owing: weakref.WeakSet[asyncio.TaskGroup] = weakref.WeakSet()


def on_member_done(callback: Any, member: asyncio.Task[Any]) -> None:
    """Call the group's own *callback*. After its last member, take back what it would not."""
    group = callback.__self__
    had_cancelled = group._parent_cancel_requested
    callback(member)
    if group._exiting and group._parent_cancel_requested and not had_cancelled:
        _owing.add(group)
    if not group._tasks and group in _owing:
        _owing.remove(group)
        group._parent_task.uncancel()
