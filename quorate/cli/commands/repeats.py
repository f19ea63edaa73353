"""Reports single-value options that were given several times. Click silently uses the last."""

from __future__ import annotations

from collections.abc import Sequence
from copy import copy

import click

from quorate.base.errors import ConfigurationError
from quorate.runtime.terminal import echo


class Filter(click.Option):
    """An option that selects what a command lists or changes, by one value."""


def check_repeats(command: click.Command, arguments: Sequence[str]) -> None:
    """Warn about each option that is repeated with different values, also in subcommands.

    A script may override a setting on purpose, as in `quorate node $DEFAULTS --log-level debug`.

    Raises:
        ConfigurationError: a filter has different values.
    """
    single = [param for param in command.params if _takes_one_value(param)]
    collecting = [_as_multiple(param) if param in single else param for param in command.params]
    reader = click.Command(command.name, params=collecting)
    context = click.Context(
        reader,
        resilient_parsing=True,  # The command itself reports all other mistakes.
        ignore_unknown_options=True,
        allow_interspersed_args=not isinstance(command, click.Group),
    )
    values, rest, _order = reader.make_parser(context).parse_args(list(arguments))
    for option in single:
        _check(option, values.get(str(option.name), []))
    if rest and isinstance(command, click.Group):
        if subcommand := command.get_command(context, rest[0]):
            check_repeats(subcommand, rest[1:])
        elif default := command.get_command(context, "list"):
            check_repeats(default, rest)


def _takes_one_value(parameter: click.Parameter) -> bool:
    return isinstance(parameter, click.Option) and not (parameter.is_flag or parameter.multiple)


def _as_multiple(option: click.Parameter) -> click.Parameter:
    other = copy(option)
    other.multiple = True
    return other


def _check(option: click.Parameter, values: list[str]) -> None:
    flag = option.opts[0]
    different = list(dict.fromkeys(values))
    if len(different) <= 1:
        return
    if isinstance(option, Filter):
        raise ConfigurationError(
            f"{flag} takes one value, but has {' and '.join(map(repr, different))}:"
            " run the command once for each"
        )
    # The values are not shown, because a setting may contain a password.
    echo(f"quorate: {flag} is given {len(values)} times, and only the last value counts", err=True)
