"""Writes the reference of the commands and the tables of settings, from their `--help`.

It formats the options itself, because Click's format changes with its version and the terminal.
"""

import inspect
import re
import textwrap
from collections.abc import Iterable, Iterator
from functools import cache

import click

from quorate.cli.commands import GROUPS, quorate
from quorate.cli.commands.calls import ListGroup
from quorate.cli.commands.filters import filter_options
from quorate.cli.commands.options import Size, client_options
from quorate.cli.commands.task_flags import task_flags
from scripts.manual.reference.markup import ALIAS, escaped, names, number, size, table

COLUMNS = ("option", "description")
CLIENT_OPTIONS = click.command()(client_options(lambda: None)).params
Rows = dict[str, tuple[str, str]]  # The name and the description of each option, by its flag.
REPEATS = "Can be repeated."
SHARED_MIN = 2  # A single option is easier to read in place than behind a link.
NAMED_MAX = 10  # If a command takes more of a group, the page names those that it lacks.
CHOICES_MAX = 20


def commands(*configured: str) -> Iterator[str]:
    """Describe every command. The options of the *configured* ones are in configuration.md."""
    for heading, listed in GROUPS.items():
        yield f"## {heading}"
        for name in listed:
            yield from _describe(_command(name), [name], is_configured=name in configured)
    yield "## Shared options"
    for heading, shared in _shared_options().items():
        yield f"### {heading}"
        if heading == "Task options":
            yield from _task_flags(shared)
        else:
            yield table(COLUMNS, shared.values())


def settings(name: str) -> Iterator[str]:
    """List the options of a command. Those that a node has too are only named."""
    own = _rows(_command(name).params)
    of_node = {} if name == "node" else _rows(_command("node").params)
    shared = [flag for flag, row in own.items() if of_node.get(flag) == row]
    yield table(COLUMNS, (row for flag, row in own.items() if flag not in shared))
    if shared:
        yield f"As for a [node](#node), with the same variables: {names(shared)}."


def client_settings() -> Iterator[str]:
    """List the options that the commands for a running cluster share."""
    yield table(COLUMNS, _rows(CLIENT_OPTIONS).values())


def exit_statuses() -> Iterator[str]:
    """Quote the end of `quorate --help`."""
    return _paragraphs(quorate.epilog)


def _command(*path: str) -> click.Command:
    command: click.Command | None = quorate
    for name in path:
        assert isinstance(command, click.Group)
        command = command.get_command(click.Context(command), name)
    assert command is not None, f"there is no command {' '.join(path)}"
    return command


@cache
def _shared_options() -> dict[str, Rows]:
    """Return the options that the page prints only once, by their heading."""
    resume, replay = _rows(_command("resume").params), _rows(_command("chaos", "replay").params)
    bulk = ("--over", "--all", "--dry-run", "--yes", "--wait")
    simulation = ("--nodes", "--profile", "--bug", "--workloads")
    return {
        "Task options": _rows(click.command()(task_flags(lambda: None)).params),
        "Filters": _rows(click.command()(filter_options()(lambda: 0)).params),
        "Bulk options": {flag: resume[flag] for flag in bulk},
        "Simulation options": {flag: replay[flag] for flag in simulation},
    }


def _task_flags(flags: Rows) -> Iterator[str]:
    """Describe only the flags for lists and objects, because configuration.md has the others."""
    plain = [flag for flag, row in flags.items() if "=" not in row[0] and REPEATS not in row[1]]
    yield (
        "These set the [option](configuration.md#options-of-a-task) of the same name: "
        f"{names(plain)}. The others stand for lists or objects:"
    )
    yield table(COLUMNS, (row for flag, row in flags.items() if flag not in plain))


def _describe(
    command: click.Command, path: list[str], *, is_configured: bool = False
) -> Iterator[str]:
    if command.hidden:
        return
    title = " ".join(["quorate", *path])
    yield f"##{'#' * len(path)} {title}"
    arguments = [_usage(each) for each in command.params if isinstance(each, click.Argument)]
    # A single required argument needs no line of its own if the summary names it.
    summary = re.findall(r"\w+", (command.help or "").partition("\n")[0])
    if arguments and " ".join(arguments) not in summary:
        yield f"```text\n{title} [OPTIONS] {' '.join(arguments)}\n```"
    yield from _paragraphs(command.help)
    if is_configured:
        yield f"[Configuration](configuration.md#{path[0]}) lists the options."
    elif not (command.help or "").startswith(ALIAS):
        yield from _own_and_shared_options(command)
    yield from _paragraphs(command.epilog)
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            is_default = name == "list" and isinstance(command, ListGroup)
            if not is_default and (child := command.get_command(context, name)):
                yield from _describe(child, [*path, name])


def _own_and_shared_options(command: click.Command) -> Iterator[str]:
    """Yield a table of the options that only *command* has, and links to the others."""
    variables = [each.envvar for each in CLIENT_OPTIONS]
    own = _rows(each for each in command.params if each.envvar not in variables)
    links = []
    for heading, shared in _shared_options().items():
        taken = [flag for flag, row in shared.items() if own.get(flag) == row]
        if len(taken) >= SHARED_MIN:
            own = {flag: row for flag, row in own.items() if flag not in taken}
            anchor = heading.lower().replace(" ", "-")
            links.append(f"[{heading}](#{anchor}): {_selection(taken, shared)}.")
    taken = [each.opts[0] for each in command.params if each.envvar in variables]
    if taken and (selection := _selection(taken, _rows(CLIENT_OPTIONS))) != "all":
        links.append(f"[Client options](configuration.md#client): {selection}.")
    yield table(COLUMNS, own.values())
    yield " ".join(links)


def _selection(taken: list[str], shared: Rows) -> str:
    """Say which of the *shared* options a command takes."""
    others = [flag for flag in shared if flag not in taken]
    if not others:
        return "all"
    return names(taken) if len(taken) <= NAMED_MAX else f"all except {names(others)}"


def _usage(argument: click.Argument) -> str:
    name = str(argument.name).upper()
    shown = name if argument.required else f"[{name}]"
    return argument.metavar or (shown if argument.nargs == 1 else f"{shown}...")


def _rows(parameters: Iterable[click.Parameter]) -> Rows:
    options = (each for each in parameters if isinstance(each, click.Option) and not each.hidden)
    return {each.opts[0]: (_name(each), " ".join(_sentences(each))) for each in options}


def _name(option: click.Option) -> str:
    shown = names([*option.opts, *option.secondary_opts])
    if not option.is_flag:
        shown += f" {escaped(option.metavar or option.type.name.split()[0].upper())}"
    return f"{shown}<br>`{option.envvar}`" if option.envvar else shown


def _sentences(option: click.Option) -> Iterator[str]:
    text, kind = escaped(option.help or ""), option.type
    yield text if text.endswith((".", "…")) else f"{text}."
    if isinstance(kind, click.Choice):
        is_short = len(kind.choices) <= CHOICES_MAX
        yield f"Choices: {names(kind.choices)}." if is_short else "`--help` lists the choices."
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
