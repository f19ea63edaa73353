"""Print long lists: the options `--limit` and `--all`, and the note that a list is incomplete.

Notes never go to standard output, which a script may read.
"""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable, Sequence
from functools import wraps
from typing import Any

import click

from quorate.cli.commands.calls import number_of_tasks
from quorate.cli.commands.output import Row, print_table
from quorate.client.calls import PAGE_LIMIT
from quorate.runtime.terminal import echo, echo_progress

LIMIT_MAX = 1_000_000_000
_ADVICE = "use --all or --limit"

_Command = Callable[..., int]


def limit_options(
    noun: str, *, default: int = 50, most: int = LIMIT_MAX
) -> Callable[[_Command], _Command]:
    """Add `--limit` and `--all`. The command gets only `limit`, which is *most* with `--all`."""
    bound = "" if most == LIMIT_MAX else f", up to {most:,}"

    def add(command: _Command) -> _Command:
        @click.option(
            "--limit",
            type=click.IntRange(1, most),
            default=default,
            show_default=True,
            help=f"Maximum number of {noun} to list.",
        )
        @click.option("--all", "wants_all", is_flag=True, help=f"List all {noun}{bound}.")
        @wraps(command)
        def with_limit(*, limit: int, wants_all: bool, **options: Any) -> int:
            return command(limit=most if wants_all else limit, **options)

        return with_limit

    return add


async def print_pages(
    read: Callable[..., Awaitable[Row]],
    field: str,
    *,
    limit: int,
    columns: Sequence[str],
    drop_first: Sequence[str] = (),
    as_row: Callable[[Any], Row] = dict,
    wants_json: bool,
) -> Row:
    """Print up to *limit* items of a list, and say if there are more. Returns the last page.

    `read(limit=…, cursor=…)` returns a page, with the items in its field *field*. JSON is printed
    page by page. A table needs all rows first, so only their cells are kept. During a long search,
    however, a terminal gets the rows as they are found.
    """
    rows: list[Row] = []
    keys = (*columns, "body_unavailable")  # `print_table` marks such rows.
    count, cursor, progress = 0, None, ""
    while count < limit:
        page = await read(limit=min(limit - count, PAGE_LIMIT), cursor=cursor)
        count += len(page[field])
        if progress:  # Clear its line.
            echo_progress(" " * len(progress), is_last=False)
            progress = ""
            echo_progress(progress, is_last=False)
        if wants_json:
            print_table(page[field], columns, wants_json=True)
        else:
            rows += ({name: row.get(name) for name in keys} for row in map(as_row, page[field]))
        if (cursor := page["next"]) is None:
            break
        if "searched_percent" in page and sys.stdout.isatty():
            if rows:
                print_table(rows, columns, drop_first=drop_first)
                rows.clear()
            progress = f"searched {page['searched_percent']} %, found {count:,}"
            echo_progress(progress, is_last=False)
    if not wants_json and (rows or not count):
        print_table(rows, columns, drop_first=drop_first)
    if cursor is not None:  # The search has not ended, but it may have no more matches.
        _note_rest(count, await read(limit=1, cursor=cursor), field)
    return page


def note_more_groups(count: int, *, tasks: int | None = None, otherwise: str) -> None:
    """Say that there are more groups. *otherwise* is the advice if `--all` would not show more."""
    size = "" if tasks is None else f", with {number_of_tasks(tasks)}"
    advice = _ADVICE if count < PAGE_LIMIT else otherwise
    echo(f"quorate: {count:,} shown, and there are more{size}; {advice}", err=True)


def _note_rest(count: int, next_page: Row, field: str) -> None:
    """Say whether there are more items, judging by one more page: a full search takes minutes."""
    if next_page[field] and next_page.get("total", 0) > count:
        echo(f"quorate: {count:,} of {next_page['total']:,} shown; {_ADVICE}", err=True)
    elif next_page[field] or next_page["next"] is not None:
        verb = "are" if next_page[field] else "may be"
        echo(f"quorate: {count:,} shown, and there {verb} more; {_ADVICE}", err=True)
