"""Writes the reference of the commands and the tables of settings, from their `--help`.

It formats the options itself, because Click's format changes with its version and the terminal.
"""

import inspect
import textwrap
from collections.abc import Iterable, Iterator

import click

from quorate.node.commands import GROUPS, quorate
from quorate.node.commands.options import Size, client_options
from scripts.manual.reference.markup import escaped, names, number, size, table

CLIENT_OPTIONS = click.command()(client_options(lambda: None)).params


def commands(*configured: str) -> Iterator[str]:
    """Describe every command. The options of the *configured* ones are in configuration.md."""
    for heading, listed in GROUPS.items():
        yield f"## {heading}"
        for name in listed:
            yield from _describe(_command(name), [name], is_configured=name in configured)


def settings(name: str) -> Iterator[str]:
    """List the options of a command."""
    yield _options(_command(name).params)


def client_settings() -> Iterator[str]:
    """List the options that the commands for a running cluster share."""
    yield _options(CLIENT_OPTIONS)


def exit_statuses() -> Iterator[str]:
    """Quote the end of `quorate --help`."""
    return _paragraphs(quorate.epilog)


def _command(name: str) -> click.Command:
    command = quorate.get_command(click.Context(quorate), name)
    assert command is not None, f"there is no command {name}"
    return command


def _describe(
    command: click.Command, path: list[str], *, is_configured: bool = False
) -> Iterator[str]:
    if command.hidden:
        return
    title = " ".join(["quorate", *path])
    yield f"##{'#' * len(path)} {title}"
    if arguments := [_usage(each) for each in command.params if isinstance(each, click.Argument)]:
        yield f"```text\n{title} [OPTIONS] {' '.join(arguments)}\n```"
    yield from _paragraphs(command.help)
    if is_configured:
        yield f"[Configuration](configuration.md#{path[0]}) lists the options."
    else:
        variables = [each.envvar for each in CLIENT_OPTIONS]
        yield _options(each for each in command.params if each.envvar not in variables)
        if shared := names(each.opts[0] for each in command.params if each.envvar in variables):
            yield f"[Client options](configuration.md#client): {shared}."
    yield from _paragraphs(command.epilog)
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            if child := command.get_command(context, name):
                yield from _describe(child, [*path, name])


def _usage(argument: click.Argument) -> str:
    name = str(argument.name).upper()
    shown = name if argument.required else f"[{name}]"
    return argument.metavar or (shown if argument.nargs == 1 else f"{shown}...")


def _options(parameters: Iterable[click.Parameter]) -> str:
    options = (each for each in parameters if isinstance(each, click.Option) and not each.hidden)
    return table(
        ("option", "description"), ((_name(each), " ".join(_sentences(each))) for each in options)
    )


def _name(option: click.Option) -> str:
    shown = names([*option.opts, *option.secondary_opts])
    if not option.is_flag:
        shown += f" {escaped(option.metavar or option.type.name.split()[0].upper())}"
    return f"{shown}<br>`{option.envvar}`" if option.envvar else shown


def _sentences(option: click.Option) -> Iterator[str]:
    text, kind = escaped(option.help or ""), option.type
    yield text if text.endswith((".", "…")) else f"{text}."
    if isinstance(kind, click.Choice):
        yield f"Choices: {names(kind.choices)}."
    if isinstance(kind, click.IntRange | click.FloatRange) and kind.min is not None:
        show = size if isinstance(kind, Size) else number
        end = "or more" if kind.max is None else f"to {show(kind.max)}"
        yield f"Range: {'above ' if kind.min_open else ''}{show(kind.min)} {end}."
    if option.required:
        yield "**Required.**"
    elif option.show_default:
        yield f"**Default:** `{_default(option)}`."


def _default(option: click.Option) -> str:
    if isinstance(option.show_default, str):
        return option.show_default
    if option.secondary_opts:
        return (option.opts if option.default else option.secondary_opts)[0]
    return str(option.default).removesuffix(".0")


def _paragraphs(text: str | None) -> Iterator[str]:
    for paragraph in inspect.cleandoc(text or "").split("\n\n"):
        _, mark, verbatim = paragraph.partition("\b\n")  # Click does not wrap such a paragraph.
        yield f"```text\n{textwrap.dedent(verbatim).rstrip()}\n```" if mark else escaped(paragraph)
