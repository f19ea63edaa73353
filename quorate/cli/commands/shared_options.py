"""The options of `quorate node` that should have the same values on all nodes of a cluster."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import wraps
from typing import Any

import click

from quorate.cli.commands.options import option, protection_option
from quorate.gateway.access.shared_settings import SharedSettings

NAME_CHARACTERS_MAX = 64
_SWITCHES = ("1", "true", "yes", "on", "all")


def shared_options(command: Callable[..., int]) -> Callable[..., int]:
    """Add the options, and pass them to *command* as its argument `shared`."""

    @option(
        "--cluster-name",
        variable="QUORATE_CLUSTER_NAME",
        type=_cluster_name,
        metavar="NAME",
        help="Name of the cluster, such as production, for the dashboard, prompts and alerts: up "
        "to 64 characters. Give all nodes the same value.",
    )
    @option(
        "--monitor-meta",
        variable="QUORATE_MONITOR_META",
        type=_Names(_check_meta_field),
        multiple=True,
        help="Fields of meta that the role monitor may see and search, such as order,document.",
    )
    @option(
        "--monitor-steps",
        variable="QUORATE_MONITOR_STEPS",
        type=_Names(),
        multiple=True,
        help="Task types whose step names the role monitor may see, comma-separated; * is a "
        "wildcard.",
    )
    @protection_option(
        "--audit-reads-by",
        variable="QUORATE_AUDIT_READS_BY",
        type=_Names(_check_caller),
        multiple=True,
        help="Names of tokens whose reads of tasks the audit trail records, comma-separated; * "
        "is a wildcard.",
    )
    @wraps(command)
    def with_settings(**options: Any) -> int:
        # The options have the names of the fields. All but the first are lists of names.
        name, *lists = map(options.pop, SharedSettings._fields)
        shared = SharedSettings(name, *map(_merge_names, lists))
        if shared.audit_reads_by and options["tokens_file"] is None:
            raise click.UsageError("--audit-reads-by needs --tokens-file, which names the readers")
        return command(shared=shared, **options)

    return with_settings


class _Names(click.ParamType):  # type: ignore[type-arg]  # In Click 8.1, it is not generic.
    """Names that are separated by commas. *check* raises for an invalid one."""

    name = "names"
    envvar_list_splitter = "\n"  # Otherwise Click splits at spaces, which a name may contain.

    def __init__(self, check: Callable[[str], None] = lambda _name: None) -> None:
        self._check = check

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        names = tuple(filter(None, map(str.strip, value.split(","))))
        if not names:
            self.fail("the list is empty", param, ctx)
        for name in names:
            if not name.isprintable():
                self.fail(f"must have only printable characters, not {name!r:.80}", param, ctx)
            self._check(name)
        return names


def _merge_names(lists: Iterable[Iterable[str]]) -> tuple[str, ...]:
    """Merge the lists, and sort the names so that the nodes can compare their settings."""
    return tuple(sorted({name for names in lists for name in names}))


def _cluster_name(text: str) -> str:
    name = text.strip()
    if not 1 <= len(name) <= NAME_CHARACTERS_MAX or not name.isprintable():
        raise click.BadParameter(
            f"must be 1 to {NAME_CHARACTERS_MAX} printable characters, not {text!r:.80}"
        )
    return name


def _check_meta_field(name: str) -> None:
    if "*" in name or "=" in name or name.startswith("meta."):
        raise click.BadParameter(f"list exact names, such as order,document, not {name!r:.80}")


def _check_caller(name: str) -> None:
    """Refuse a value such as `true`: it would be read as a name, and nothing would be recorded."""
    if name.lower() in _SWITCHES:
        raise click.BadParameter(f"list names of tokens, or '*' for all readers, not {name!r}")
