"""Patterns of queue names, in which `*` stands for any text. Tokens are limited by them."""

from __future__ import annotations

Patterns = tuple[str, ...] | None  # None matches every queue.


def matches(patterns: Patterns, queue: str) -> bool:
    """Whether any of *patterns* matches the whole name *queue*."""
    if patterns is None or queue in patterns:
        return True
    return any(_matches(pattern, queue) for pattern in patterns if "*" in pattern)


def _matches(pattern: str, queue: str) -> bool:
    """Take each part at its first possible place, which needs no backtracking."""
    first, *middle, last = pattern.split("*")
    start, end = len(first), len(queue) - len(last)
    if start > end or not queue.startswith(first) or not queue.endswith(last):
        return False
    for part in middle:
        start = queue.find(part, start, end)
        if start < 0:
            return False
        start += len(part)
    return True
