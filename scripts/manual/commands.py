"""Writes the reference of the command line: a page for each heading of `quorate --help`.

All its text comes from the commands, so it says what `--help` says.
"""

import html
import inspect
import re
import textwrap
from collections.abc import Iterator

import click

from quorate.node.commands import GROUPS, quorate


def pages() -> dict[str, str]:
    """Return the text of each page, by its name in the site."""
    root = click.Context(quorate, info_name="quorate")
    found = {}
    for heading, names in GROUPS.items():
        parts = [f"# {heading}", *(part for name in names for part in _describe(root, name, "##"))]
        found[f"reference/commands/{heading.lower().replace(' ', '-')}.md"] = "\n\n".join(parts)
    return found


def _describe(parent: click.Context, name: str, level: str) -> Iterator[str]:
    assert isinstance(parent.command, click.Group)
    command = parent.command.get_command(parent, name)
    if command is None or command.hidden:
        return
    context = click.Context(command, parent, name, **command.context_settings)
    yield f"{level} {context.command_path}"
    yield f"```text\n{context.command_path} {' '.join(command.collect_usage_pieces(context))}\n```"
    yield from _paragraphs(command.help)
    for parameter in command.params:
        if isinstance(parameter, click.Option) and (record := parameter.get_help_record(context)):
            yield f"`{record[0]}`\n:   {_escaped(record[1])}"
    yield from _paragraphs(command.epilog)
    if isinstance(command, click.Group):
        for child in command.list_commands(context):
            yield from _describe(context, child, f"{level}#")


def _paragraphs(text: str | None) -> Iterator[str]:
    for paragraph in inspect.cleandoc(text or "").split("\n\n"):
        _, mark, verbatim = paragraph.partition("\b\n")  # Click does not wrap such a paragraph.
        yield f"```text\n{textwrap.dedent(verbatim)}\n```" if mark else _escaped(paragraph)


def _escaped(text: str) -> str:
    """Help is plain text, apart from what stands between backticks."""
    parts = " ".join(text.split()).split("`")
    parts[::2] = [re.sub(r"[][*_\\]", r"\\\g<0>", html.escape(part)) for part in parts[::2]]
    return "`".join(parts)
