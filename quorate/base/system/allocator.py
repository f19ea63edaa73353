"""Tunes glibc's memory allocator. With another C library, these functions do nothing."""

from __future__ import annotations

import sys

_M_ARENA_MAX = -8  # mallopt(3)


def share_one_heap() -> None:
    """Let all threads allocate from the same heap. Call this before any thread is started.

    By default, each thread has its own heap, which stays as large as it has ever been. Python's
    threads rarely allocate at the same time, so they gain nothing from that.
    """
    if sys.platform == "linux":
        import ctypes  # noqa: PLC0415 - Only Linux needs it.

        if mallopt := getattr(ctypes.CDLL(None), "mallopt", None):  # musl has none.
            mallopt(_M_ARENA_MAX, 1)


def release_free_pages() -> None:
    """Return freed memory to the system. glibc keeps small blocks unless it is asked."""
    if sys.platform == "linux":
        import ctypes  # noqa: PLC0415 - Only Linux needs it.

        if malloc_trim := getattr(ctypes.CDLL(None), "malloc_trim", None):  # musl has none.
            malloc_trim(0)
