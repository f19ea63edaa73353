"""Options that several commands share, each with its environment variable."""

from __future__ import annotations

import json
import math
import os
import re
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import click
from click.core import ParameterSource

from quorate.base.errors import ConfigurationError
from quorate.base.system.shells import LOST_QUOTES_HINT
from quorate.cli import logins
from quorate.client.declarations import parse_rate
from quorate.client.local_address import DEFAULT_URL, local_url
from quorate.node import sizes
from quorate.protocol.wire.encoding import Format, Undecodable, decode
from quorate.runtime.paths import user_path

F = TypeVar("F", bound=Callable[..., Any])

MEMORY_BYTES_MIN = 1 << 20  # With less memory, a task of the maximum size would not fit.
BYTES_MAX = 1 << 50
SECONDS_MAX = 30 * 86_400  # The longest duration that an option accepts.
# The shortest lease allowed. Workers send three heartbeats per lease period.
LEASE_SECONDS_MIN = 0.3
_UNIT_SECONDS = {"s": 1, "m": 60, "h": 3_600, "d": 86_400}
_SPAN = re.compile(r"(\d+(?:\.\d+)?) ?(|s|secs?|seconds?|m|mins?|minutes?|h|hours?|d|days?)")


class Number(click.FloatRange):
    """A number within limits. Unlike `click.FloatRange`, it rejects `nan`."""

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        number: float = super().convert(value, param, ctx)
        if math.isnan(number):
            self.fail(f"{value} is not between {self.min} and {self.max}.", param, ctx)
        return number


class Size(click.IntRange):
    """A number of bytes, which may have a unit."""

    name = "size"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        size = sizes.parse_size(str(value))
        if size is None or not (self.min or 0) <= size <= (self.max or size):
            limits = f"from {self.min} to {self.max} bytes"
            self.fail(f"{value!r} is not a size {limits}, {sizes.EXAMPLES}.", param, ctx)
        return size


class Span(Number):
    """A number of seconds, which may be given in another unit, as in 10m."""

    name = "duration"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        match = _SPAN.fullmatch(str(value).strip().lower())
        seconds = math.nan
        if match:
            number, unit = match.groups()
            seconds = float(number) * _UNIT_SECONDS[unit[:1] or "s"]
        if not (self.min or 0) <= seconds <= (self.max or math.inf):
            limits = f"from {self.min:g} to {self.max:,.0f} seconds"
            self.fail(f"{value!r} is not a time {limits}, such as 90s, 10m or 2h.", param, ctx)
        return seconds


class FileName(click.Path):
    """The path of a file or directory. It rejects `-`, which users expect to mean a stream."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if value == "":
            self.fail("the value is empty", param, ctx)
        if value == "-":
            self.fail(
                f"it must be a {self.name}, not standard input or output."
                f" For a {self.name} called -, write ./-",
                param,
                ctx,
            )
        try:
            return super().convert(user_path(str(value)), param, ctx)
        except ConfigurationError as error:
            self.fail(str(error), param, ctx)


FILE = FileName(dir_okay=False, path_type=Path)
DIRECTORY = FileName(file_okay=False, path_type=Path)


# Parsers for option values. Click calls them with the string that the user gave.


def rate(text: str) -> dict[str, float]:
    """Read a rate such as 10/minute or 10/60: ten tasks in 60 seconds."""
    try:
        return parse_rate(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


def named_number(text: str) -> tuple[str, int]:
    """Read a name and a whole number, such as acme=3."""
    name, _, number = text.rpartition("=")
    if not name or not number.isdecimal():
        raise click.BadParameter(f"{text!r} is not a name and a whole number, such as acme=3")
    return name, int(number)


def share(text: str) -> tuple[str, int]:
    """Parse a limit's name and the units that a task uses: `openai=2`, or `openai` for 1."""
    return named_number(text) if "=" in text else (text, 1)


def json_value(data: str | None, name: str = "JSON") -> Any:
    """Read an argument in JSON. If it is left out, the value is None."""
    if data is None:
        return None
    try:
        # Restore the original bytes, so that invalid UTF-8 is reported by the decoder.
        return decode(data.encode(errors="surrogateescape"), Format.JSON)
    except Undecodable as error:
        quoted = json.dumps(data[:200], ensure_ascii=False)
        hint = f"; a string needs its own quotes: {quoted!r}" if data[:1].isalnum() else ""
        hint += "" if '"' in data else LOST_QUOTES_HINT
        raise click.BadParameter(f"{error}{hint}", param_hint=name) from None


def option(*names: str, variable: str, **settings: Any) -> Callable[[F], F]:
    """Make an option that *variable* can also set. Its help shows the variable and the default."""
    if settings.get("default") not in (None, ""):
        settings["show_default"] = True
    return click.option(*names, envvar=variable, show_envvar=True, **settings)


def protection_option(*names: str, variable: str, **settings: Any) -> Callable[[F], F]:
    """Make an `option` that turns on a protection, such as TLS. It rejects an empty value.

    Click treats an empty variable as unset, so a failed script could turn the protection off.
    """

    def check(context: click.Context, _option: click.Parameter, value: object) -> object:
        if value in {None, ()} and variable in os.environ and not context.resilient_parsing:
            raise click.UsageError(
                f"{variable} is set but empty. Give it a value, or unset it to run without"
                f" {names[0]}"
            )
        if value == "":
            raise click.BadParameter("the value is empty")
        return value

    return option(*names, variable=variable, callback=check, **settings)


open_port_option = option(
    "--allow-open-port",
    "allows_open_port",
    variable="QUORATE_ALLOW_OPEN_PORT",
    is_flag=True,
    help="Serve other hosts although nothing authenticates them, as behind a proxy that does.",
)


def combine(*decorators: Callable[[Any], Any]) -> Callable[[F], F]:
    """Merge several decorators into one, as if they were stacked in this order."""

    def decorate(function: F) -> F:
        for decorator in reversed(decorators):
            function = decorator(function)
        return function

    return decorate


def _url_or_local(context: click.Context, _option: click.Parameter, url: str) -> str:
    is_default = context.get_parameter_source("url") is ParameterSource.DEFAULT
    return local_url() if is_default and not context.resilient_parsing else url


def _url_with_login(context: click.Context, parameter: click.Parameter, url: str) -> str:
    url = _url_or_local(context, parameter, url)
    if not context.resilient_parsing:
        logins.use(url)
    return url


_url_option = partial(
    option,
    "--url",
    variable="QUORATE_URL",
    default=DEFAULT_URL,
    help="HTTP addresses of the nodes, comma-separated; if one fails, the next is used.",
)
url_option = _url_option(callback=_url_with_login)
url_option_without_login = _url_option(callback=_url_or_local)

patience_option = option(
    "--patience",
    variable="QUORATE_PATIENCE",
    type=Number(0, SECONDS_MAX),
    default=10.0,
    help="Retry deadline: seconds to keep trying the nodes in turn until one responds. With 0, "
    "each request is sent once.",
)

json_option = option(
    "--json",
    "wants_json",
    variable="QUORATE_JSON",
    is_flag=True,
    help="Print JSON, one object per line.",
)


client_options = combine(url_option, patience_option, json_option)  # For all client commands.
memory_option = option(
    "--memory-bytes-max",
    variable="QUORATE_MEMORY_BYTES_MAX",
    type=Size(MEMORY_BYTES_MIN, BYTES_MAX),
    help="Memory that all tasks may use on each node, such as 2GiB; default: up to a third of "
    "the memory of the host, container or systemd unit, 4 GiB at most.",
)


allowed_hosts_option = option(
    "--allowed-hosts",
    variable="QUORATE_ALLOWED_HOSTS",
    default="",
    help="Host names that a reverse proxy on this host sends in the Host header, comma-separated.",
)

log_level_option = option(
    "--log-level",
    variable="QUORATE_LOG_LEVEL",
    default="info",
    type=click.Choice(["debug", "info", "warning", "error"]),
    help="Lowest level to log to standard error. QUORATE_LOG=json logs JSON lines.",
)

http_tls_options = combine(  # Their values are passed to `server_tls`.
    protection_option(
        "--http-tls-cert",
        variable="QUORATE_HTTP_TLS_CERT",
        type=FILE,
        help="Certificate for HTTPS (PEM); reloaded when it changes.",
    ),
    protection_option(
        "--http-tls-key",
        variable="QUORATE_HTTP_TLS_KEY",
        type=FILE,
        help="Private key of the certificate for HTTPS (PEM).",
    ),
    protection_option(
        "--http-tls-client-ca",
        variable="QUORATE_HTTP_TLS_CLIENT_CA",
        type=FILE,
        help="CA that must have signed the certificates of HTTPS clients (PEM); default: clients"
        " need no certificate.",
    ),
)
