"""Gives a command of `manage.py` the parameters of a command of `quorate`."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Collection, Mapping
from typing import Any

import click
from django.core.management.base import CommandError


class Parameters:
    """The parameters of *command*. Django collects their texts, and click checks them."""

    def __init__(self, command: click.Command, *, without: Collection[str]) -> None:
        kept = [each for each in command.params if each.name not in without]
        self._command = click.Command(command.name, params=kept)

    def add_to(self, parser: ArgumentParser, **helps: str) -> None:
        """Add the parameters to Django's *parser*. *helps* replaces some help texts."""
        context = click.Context(self._command)
        for each in self._command.params:
            if not isinstance(each, click.Option):
                parser.add_argument(str(each.name), metavar=each.metavar)
                continue
            usage, text = each.get_help_record(context) or ("", "")
            with_value: dict[str, Any] = {"metavar": usage.partition(" ")[2]}
            with_value["action"] = "append" if each.multiple else "store"
            parser.add_argument(
                *each.opts,
                dest=each.name,
                help=helps.get(str(each.name), text.replace("%", "%%")),
                **({"action": "store_true"} if each.is_flag else with_value),
            )

    def parse(self, values: Mapping[str, Any]) -> dict[str, Any]:
        """Convert and check the *values* as `quorate` does, including environment variables."""
        options, arguments = [], []
        for each in self._command.params:
            value = values.get(str(each.name))
            if not isinstance(each, click.Option):
                arguments.append(str(value))
            elif each.is_flag:
                options += each.opts[:1] if value else []
            elif value is not None:
                items = value if isinstance(value, list | tuple) else [value]
                options += (f"{each.opts[0]}={item}" for item in items)
        try:
            return self._command.make_context(None, [*options, "--", *arguments]).params
        except click.ClickException as error:
            raise CommandError(error.format_message(), returncode=error.exit_code) from None
