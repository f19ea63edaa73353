"""`quorate doctor`: check a cluster, and say what to do. It changes nothing."""

from __future__ import annotations

import asyncio
import json
import shutil
import sys
import textwrap
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

import click

from quorate.base.errors import StorageError
from quorate.base.system.volumes import describe_error
from quorate.cli.commands.options import FILE, Number, json_option, url_option
from quorate.cli.commands.output import as_json
from quorate.cli.doctor.bundle import bundle
from quorate.cli.doctor.checks import examine
from quorate.cli.doctor.findings import Finding, Level
from quorate.cli.doctor.survey import survey
from quorate.client.urls import parse_urls
from quorate.runtime.terminal import echo

_LEVEL_WIDTH = 9
_CHECK_WIDTH = 14
_TEXT_WIDTH_MIN = 40


@click.command()
@url_option
@json_option
@click.option(
    "--timeout",
    type=Number(0.1, 600),
    default=5.0,
    show_default=True,
    help="Seconds to wait for each response of a node.",
)
@click.option("--strict", "is_strict", is_flag=True, help="Exit with 1 for warnings too.")
@click.option(
    "--bundle",
    "path",
    type=FILE,
    help="Also write what a bug report needs to this file, without tasks' data or secrets.",
)
def doctor(
    *, url: str, wants_json: bool, timeout: float, is_strict: bool, path: Path | None
) -> int:
    """Check the cluster, and say what to do. The exit status is 1 if the cluster has an error.

    Errors of tasks and workers count only with --strict.

    It needs no leader. Give --url all nodes, in case some of them are down.
    """
    surveyed = asyncio.run(survey(parse_urls(url), timeout_seconds=timeout, with_log=bool(path)))
    findings = examine(surveyed)
    levels = {finding.exit_level or finding.level for finding in findings}
    has_failed = Level.ERROR in levels or (is_strict and Level.WARNING in levels)
    if wants_json:
        for finding in findings:
            echo(as_json({"check": finding.check, **finding.as_object()}))
    else:
        _show(findings, only_strict_fails=Level.WARNING in levels and not has_failed)
    if path is not None:
        try:
            path.write_text(json.dumps(bundle(surveyed, findings), indent=1) + "\n")
        except OSError as error:
            raise StorageError(f"cannot write --bundle {path}: {describe_error(error)}") from None
        echo(f"wrote {path}", err=True)
    return int(has_failed)


def _show(findings: Sequence[Finding], *, only_strict_fails: bool) -> None:
    for finding in findings:
        text = ": ".join(filter(None, (", ".join(finding.nodes), finding.message, finding.detail)))
        head = f"{finding.level:<{_LEVEL_WIDTH}}{finding.check:<{_CHECK_WIDTH}}"
        for line in (*_wrap(text), *_wrap(finding.advice or "")):
            echo(head + line)
            head = " " * len(head)
    counts = Counter(finding.level for finding in findings)
    totals = [f"errors: {counts[Level.ERROR]}", f"warnings: {counts[Level.WARNING]}"]
    for level, name in ((Level.NOTICE, "notices"), (Level.UNKNOWN, "unknown")):
        if counts[level]:
            totals.append(f"{name}: {counts[level]}")
    note = "; the exit status is 0, but would be 1 with --strict" if only_strict_fails else ""
    echo("", ", ".join(totals) + note)


def _wrap(text: str) -> list[str]:
    """The lines of *text*. Piped output is not wrapped."""
    columns = shutil.get_terminal_size().columns if sys.stdout.isatty() else sys.maxsize
    width = max(_TEXT_WIDTH_MIN, columns - _LEVEL_WIDTH - _CHECK_WIDTH)
    return textwrap.wrap(text, width, break_on_hyphens=False, break_long_words=False)
