"""Print long lists: the options `--limit` and `--all`, and the note that a list is incomplete.

Notes never go to standard output, which a script may read.
"""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable, Sequence
from functools import wraps
from typing import Any

import click

from quorate.client.calls import PAGE_LIMIT
from quorate.node.commands.calls import number_of_tasks
from quorate.node.commands.output import Row, print_table
from quorate.runtime.terminal import echo, echo_progress

LIMIT_MAX = 1_000_000_000
_ADVICE = "use --all or --limit"

_Command = Callable[..., int]


def limit_options(
    things: str, *, default: int = 50, most: int = LIMIT_MAX
) -> Callable[[_Command], _Command]:
    """Add `--limit` and `--all`. The command gets only `limit`, which is *most* with `--all`."""
    bound = "" if most == LIMIT_MAX else f", up to {most:,}"

    def add(command: _Command) -> _Command:
        @click.option(
            "--limit",
            type=click.IntRange(1, most),
            default=default,
            show_default=True,
            help=f"Maximum number of {things} to list.",
        )
        @click.option("--all", "wants_all", is_flag=True, help=f"List all {things}{bound}.")
        @wraps(command)
        def with_limit(*, limit: int, wants_all: bool, **given: Any) -> int:
            return command(limit=most if wants_all else limit, **given)

        return with_limit

    return add


async def print_pages(
    read: Callable[..., Awaitable[Row]],
    member: str,
    *,
    limit: int,
    columns: Sequence[str],
    least_first: Sequence[str] = (),
    as_row: Callable[[Any], Row] = dict,
    wants_json: bool,
) -> Row:
    """Print up to *limit* items of a list, and say if there are more. Returns the last page.

    `read(limit=…, cursor=…)` returns a page, with the items in its field *member*. JSON is printed
    page by page. A table needs all rows first, so only their cells are kept. During a long search,
    however, a terminal gets the rows as they are found.
    """
    rows: list[Row] = []
    kept = (*columns, "body_unavailable")
    shown, cursor, progress = 0, None, ""
    while shown < limit:
        page = await read(limit=min(limit - shown, PAGE_LIMIT), cursor=cursor)
        shown += len(page[member])
        if progress:  # Clear its line.
            echo_progress(" " * len(progress), is_last=False)
            echo_progress(progress := "", is_last=False)
        if wants_json:
            print_table(page[member], columns, wants_json=True)
        else:
            rows += ({name: row.get(name) for name in kept} for row in map(as_row, page[member]))
        if (cursor := page["next"]) is None:
            break
        if "searched_percent" in page and sys.stdout.isatty():
            if rows:
                print_table(rows, columns, least_first=least_first)
                rows.clear()
            progress = f"searched {page['searched_percent']} %, found {shown:,}"
            echo_progress(progress, is_last=False)
    if not wants_json and (rows or not shown):
        print_table(rows, columns, least_first=least_first)
    if cursor is not None:  # The search has not ended, but it may have no more matches.
        _note_rest(shown, await read(limit=1, cursor=cursor), member)
    return page


def note_more_groups(shown: int, *, tasks: int | None = None, otherwise: str) -> None:
    """Say that there are more groups. *otherwise* is the advice if `--all` would not show more."""
    size = "" if tasks is None else f", with {number_of_tasks(tasks)}"
    advice = _ADVICE if shown < PAGE_LIMIT else otherwise
    echo(f"quorate: {shown:,} shown, and there are more{size}; {advice}", err=True)


def _note_rest(shown: int, following: Row, member: str) -> None:
    """Say whether there are more items, judging by one more page: a full search takes minutes."""
    if following[member] and following.get("total", 0) > shown:
        echo(f"quorate: {shown:,} of {following['total']:,} shown; {_ADVICE}", err=True)
    elif following[member] or following["next"] is not None:
        verb = "are" if following[member] else "may be"
        echo(f"quorate: {shown:,} shown, and there {verb} more; {_ADVICE}", err=True)
