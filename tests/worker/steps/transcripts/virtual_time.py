"""An event loop on which a handler does the same each time, also with threads.

It imports nothing from Quorate. `serialize_threads` changes the whole process for good.
"""

from __future__ import annotations

import asyncio
import itertools
import queue
import threading
from collections import deque
from concurrent.futures import Future
from types import SimpleNamespace


class VirtualLoop(asyncio.BaseEventLoop):
    """Its clock jumps to the next timer when nothing else is left to do."""

    newest = None

    def __init__(self):
        super().__init__()
        VirtualLoop.newest = self
        self.numbers = itertools.count()
        self._now = 0.0
        self._selector = SimpleNamespace(select=self._skip)
        self.set_task_factory(_NumberedTask)

    def time(self):
        return self._now

    def _skip(self, seconds):
        self._now += seconds

    def _process_events(self, _events):
        """It has no sockets."""

    def _write_to_self(self):
        """It never sleeps."""


class _NumberedTask(asyncio.Task):
    """asyncio iterates over sets of tasks, whose order would depend on their addresses."""

    def __init__(self, loop, coroutine, **options):
        self._number = next(loop.numbers)
        super().__init__(coroutine, loop=loop, **options)

    def __hash__(self):
        return self._number


def serialize_threads():
    """Let each thread run as a callback of the newest loop, until it ends or has to wait."""
    start, result, real_queue = threading.Thread.start, Future.result, queue.SimpleQueue
    paused = real_queue()  # Gets None, or the thread if it has ended.

    def give_turn(resume, argument):
        resume(argument)
        if ended := paused.get():
            ended.join()

    def start_in_turn(thread):
        def run(real_run=thread.run):
            try:
                real_run()
            finally:
                paused.put(thread)

        thread.run = run
        VirtualLoop.newest.call_soon_threadsafe(give_turn, start, thread)

    def result_in_turn(future):
        if not future.done():
            turn, soon = real_queue(), VirtualLoop.newest.call_soon_threadsafe
            future.add_done_callback(lambda _future: soon(give_turn, turn.put, None))
            paused.put(None)
            turn.get()
        return result(future)

    threading.Thread.start, Future.result, queue.SimpleQueue = start_in_turn, result_in_turn, _Queue


class _Queue:
    def __init__(self):
        self._items = deque([Future()])

    def put(self, item):
        self._items[-1].set_result(item)
        self._items.append(Future())

    def get(self):
        item = self._items[0].result()
        self._items.popleft()
        return item
