"""`quorate check`: try new code against the cluster's unfinished tasks and schedules."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
from collections.abc import Callable, Collection, Iterator
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any

import click

from quorate.cli.checking.findings import LEVELS, Group, is_accepted
from quorate.cli.checking.leftovers import Leftover
from quorate.cli.checking.programs import Code, load_code, open_program
from quorate.cli.checking.survey import Survey
from quorate.cli.commands.apply import application_option
from quorate.cli.commands.options import client_options
from quorate.cli.commands.output import as_json
from quorate.cli.commands.variables import after_import
from quorate.client.client import Client
from quorate.client.defaults import adopt_cluster
from quorate.client.read_only import read_only
from quorate.client.urls import parse_urls
from quorate.runtime.terminal import echo, echo_heading, echo_progress, echo_text
from quorate.runtime.wording import format_count

EXIT_PROBLEMS = 1
EXIT_INCOMPLETE = 3
BAR_CHARACTERS = 30
BAR_SECONDS = 0.2

_HEADINGS = {
    "problem": "Problems",
    "unchecked": "Not checked",
    "accepted": "Accepted",
    "note": "Notes",
}
_LABELS = {"former_name": "former name", "renamed_step": "former step name", "patch": "patch"}

resources_option = click.option(
    "--with-resources",
    is_flag=True,
    help="Open the program's resources, and run its middleware, as a worker does.",
)


def _acceptable(text: str) -> str:
    kinds = [kind for kind, level in LEVELS.items() if level != "note"]
    if text.partition(":")[0] not in kinds:
        raise click.BadParameter(f"{text!r} must begin with one of: {', '.join(kinds)}")
    return text


@click.command()
@click.argument("modules", metavar="MODULE...", nargs=-1, required=True, envvar="QUORATE_MODULES")
@click.option(
    "--queue",
    "queues",
    metavar="NAME",
    multiple=True,
    help="Check only this queue; repeatable. Default: all that the token may see.",
)
@click.option("--failed", "with_failed", is_flag=True, help="Also check the failed tasks.")
@click.option(
    "--accept",
    "accepted",
    metavar="KIND[:TYPE]",
    type=_acceptable,
    multiple=True,
    help="Leave findings of this kind, and task type, out of the exit status; repeatable.",
)
@resources_option
@application_option
@client_options
def check(*, modules: tuple[str, ...], **options: Any) -> int:
    """Try the code in MODULE against the unfinished tasks and the schedules of the cluster.

    It only reads. It runs the code between the steps of workflows, but no steps and no other tasks.
    The exit status is 1 if it finds a problem, and otherwise 3 if it could not check everything.
    """
    return check_code(partial(load_code, modules), **options)


def check_code(
    load: Callable[[], Code],
    *,
    accepted: tuple[str, ...],
    with_resources: bool,
    url: str,
    token: str | None = None,
    patience: float,
    wants_json: bool,
    **scope: Any,
) -> int:
    """Check the code that *load* imports, print the findings, and return the exit status."""

    async def run(code: Code) -> Survey:
        async with (
            Client(
                after_import().get("url", url), patience_seconds=patience, token=token
            ) as client,
            open_program(code, with_resources=with_resources) as program,
        ):
            survey = Survey(client, program, modules=code.modules, **scope)
            survey.check_unsent(code.unsent)
            with _progress_bar(survey):
                await survey.run()
        return survey

    adopt_cluster(parse_urls(url), {"token": token})
    with read_only("`quorate check` changes nothing"), _silence():
        survey = asyncio.run(run(load()))
    return _report(survey, accepted, wants_json=wants_json)


@contextlib.contextmanager
def _silence() -> Iterator[None]:
    """Drop what the program prints and logs. Its logs would also reach services such as Sentry."""
    with Path(os.devnull).open("w", errors="replace") as nowhere:
        logging.disable()
        try:
            with contextlib.redirect_stdout(nowhere):
                yield
        finally:
            logging.disable(logging.NOTSET)


@contextlib.contextmanager
def _progress_bar(survey: Survey) -> Iterator[None]:
    async def keep_showing() -> None:
        while True:
            await asyncio.sleep(BAR_SECONDS)
            show(is_last=False)

    show = partial(_show_progress, survey)
    showing = asyncio.create_task(keep_showing())
    try:
        yield
    finally:
        showing.cancel()
        show(is_last=True)


def _show_progress(survey: Survey, *, is_last: bool) -> None:
    total = max(survey.total, survey.done)
    filled = BAR_CHARACTERS * survey.done // total if total else 0
    bar = "#" * filled + "-" * (BAR_CHARACTERS - filled)
    echo_progress(f"[{bar}] {survey.done:,} of {total:,} tasks", is_last=is_last)


def _report(survey: Survey, accepted: Collection[str], *, wants_json: bool) -> int:
    by_level: dict[str, list[Group]] = {level: [] for level in _HEADINGS}
    for group in survey.findings.groups():
        is_allowed = is_accepted(group.kind, group.type, accepted)
        by_level["accepted" if is_allowed else LEVELS[group.kind]].append(group)
    leftovers = survey.leftovers.all()
    if wants_json:
        findings = [
            {"level": level, **asdict(group)} for level in by_level for group in by_level[level]
        ]
        report = {
            "checked": dict(survey.counts),
            "dead_letters_left_out": survey.dead_letters,
            "findings": findings,
            "leftovers": [asdict(leftover) for leftover in leftovers],
        }
        echo(as_json(report))
    else:
        for level, groups in by_level.items():
            _print_section(_HEADINGS[level], [_lines_of(group) for group in groups])
        _print_section("Former names and patches", [_advice_on(leftover) for leftover in leftovers])
        echo_text(_summary(survey, by_level))
    if by_level["problem"]:
        return EXIT_PROBLEMS
    return EXIT_INCOMPLETE if by_level["unchecked"] else 0


def _print_section(heading: str, entries: list[list[str]]) -> None:
    if entries:
        echo_heading(heading)
        echo(*(line for entry in entries for line in entry), "")


def _lines_of(group: Group) -> list[str]:
    text = " ".join(group.text.split())
    head = f"{group.type}: {group.kind}, {format_count(group.count, group.of)}"
    details = (text, group.remedy, _examples(group.examples, group.count))
    return [f"  {head}", *(f"    {detail}" for detail in details if detail)]


def _advice_on(leftover: Leftover) -> list[str]:
    what = f"  {leftover.type}: the {_LABELS[leftover.kind]} {leftover.name!r}"
    if leftover.count:
        examples = _examples(leftover.examples, leftover.count)
        return [f"{what} is still needed, by {leftover.count:,}", f"    {examples}"]
    if leftover.removable:
        return [f"{what} can be removed"]
    return [f"{what} may still be needed: {'; '.join(leftover.unknown_because)}"]


def _examples(examples: list[str], count: int) -> str:
    return ", ".join(examples) + (", ..." if count > len(examples) else "")


def _summary(survey: Survey, by_level: dict[str, list[Group]]) -> str:
    tasks, workflows, schedules = (
        format_count(survey.counts[f"{noun}s"], noun) for noun in ("task", "workflow", "schedule")
    )
    count = len(by_level["problem"])
    problems = format_count(count, "problem") if count else "no problems"
    text = f"Found {problems} in {tasks}, {workflows} and {schedules}."
    if unchecked := sum(group.count for group in by_level["unchecked"]):
        text += f" {unchecked:,} of them could not be checked."
    if survey.counts["workflows"]:
        text += "\nEach workflow was judged up to its first unsaved step."
    if survey.dead_letters:
        text += (
            f"\nLeft out: {format_count(survey.dead_letters, 'dead letter')}. --failed checks them."
        )
    return text
