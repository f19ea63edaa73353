"""`quorate replay`: run one task in this terminal, without changing it in the cluster."""

from __future__ import annotations

import asyncio
import os
import pdb  # noqa: T100 - The user asks for it.
import re
from collections.abc import Callable
from functools import partial
from typing import Any

import click

from quorate.base.errors import ConfigurationError
from quorate.base.values.step_values import StepKind
from quorate.cli.checking.exports import read_export
from quorate.cli.checking.findings import LEVELS, Finding
from quorate.cli.checking.judging import (
    can_start,
    format_names,
    judge_data,
    judge_run,
    waits_of,
    why_unchecked,
)
from quorate.cli.checking.local_run import LocalRun, Program
from quorate.cli.checking.programs import Code, load_code, open_program
from quorate.cli.checking.saved_tasks import SavedTask, read_task
from quorate.cli.checking.step_use import may_use_steps
from quorate.cli.commands.calls import confirm, yes_option
from quorate.cli.commands.check import resources_option
from quorate.cli.commands.options import patience_option, url_option
from quorate.cli.commands.output import as_json
from quorate.cli.commands.variables import after_import
from quorate.client.client import Client
from quorate.client.defaults import adopt_cluster
from quorate.client.errors import TaskUnknown
from quorate.client.read_only import read_only
from quorate.client.urls import parse_urls
from quorate.logs import configure_logging
from quorate.runtime.terminal import echo
from quorate.worker.exceptions import frames_of_handler
from quorate.worker.outcomes import CANCELLED, Completed, Failed, Suspended
from quorate.worker.steps.errors import StepFailed

_ID = re.compile(r"[0-9a-fA-F-]{32,36}")
_CONFIRMATION = "for real? The effects are real, and the task in the cluster may repeat them."


@click.command()
@click.argument("source", metavar="FILE|ID")
@click.argument("modules", metavar="MODULE...", nargs=-1, required=True, envvar="QUORATE_MODULES")
@click.option("--pdb", "debugs", is_flag=True, help="Open the debugger at an exception.")
@click.option(
    "--from", "from_step", metavar="STEP", help="Ignore this saved step and all later ones."
)
@click.option("--dry-run", is_flag=True, help="Stop before the first side effect, and do not ask.")
@yes_option
@resources_option
@url_option
@patience_option
def replay(*, modules: tuple[str, ...], **options: Any) -> int:
    """Run a task here, with the code in MODULE. Nothing changes in the cluster.

    FILE is from `quorate task ID --export FILE`. Saved steps return their results. Other steps, and
    tasks that are not workflows, have real side effects, so they run only after a confirmation. The
    exit status is 1 if the run fails, or if `quorate check` would report a problem.
    """
    return replay_code(partial(load_code, modules), **options)


def replay_code(
    load: Callable[[], Code],
    *,
    source: str,
    debugs: bool,
    from_step: str | None,
    url: str,
    token: str | None = None,
    patience: float,
    **options: bool,
) -> int:
    """Replay a task with the code that *load* imports, and return the exit status."""
    if options["dry_run"] and options["yes"]:
        raise click.UsageError("--dry-run cannot be combined with --yes")
    adopt_cluster(parse_urls(url), {"token": token})
    configure_logging("replay", for_people=True)
    with read_only("`quorate replay` changes nothing in the cluster"):
        code, url = load(), after_import().get("url", url)
        adopt_cluster(parse_urls(url), {"token": token})
        if os.path.lexists(source):
            saved = read_export(source)
        else:
            saved = asyncio.run(_fetch(source, Client(url, patience_seconds=patience, token=token)))
        task = saved.task
        if from_step is not None:
            saved = saved.before(from_step)
        session = _Session(code, saved)
        steps = f", with {len(saved.steps):,} saved steps" if saved.steps else ""
        echo(f"Replaying the {task['status']} task {task['id']} of type {task['type']}{steps}.")
        status = session.run(**options)
        if debugs and session.error is not None:
            _debug(session.error)
        return status


async def _fetch(task_id: str, client: Client) -> SavedTask:
    neither = f"{task_id!r} is neither a file nor"
    if not _ID.fullmatch(task_id):
        raise ConfigurationError(f"{neither} the whole id of a task, which has 36 characters")
    async with client:
        try:
            return await read_task(client, task_id)
        except TaskUnknown:
            raise ConfigurationError(f"{neither} a task in the cluster") from None


class _Session:
    """A dry run, and then a real one if the user agrees."""

    def __init__(self, code: Code, saved: SavedTask) -> None:
        if (type_ := saved.task["type"]) not in code.handlers:
            known = format_names(sorted(code.handlers))
            raise ConfigurationError(f"no handler has the type {type_!r}, only {known}")
        self.error: BaseException | None = None  # The exception of the last run.
        self._code = code
        self._saved = saved

    def run(self, *, dry_run: bool, yes: bool, with_resources: bool) -> int:
        """Check and replay the task, and return the exit status."""
        task = self._saved.task
        handler = self._code.handlers[task["type"]]
        findings = judge_data(Program(self._code.handlers), task)
        status = _print_findings(findings)
        if not can_start(findings):
            return status
        effects = "the whole handler"
        if self._saved.is_workflow and may_use_steps(handler, self._saved):
            run = asyncio.run(self._run(with_resources=with_resources, runs_functions=False))
            findings = judge_run(self._saved, run)
            if isinstance(run.outcome, Failed):  # `_print_end` shows its error.
                findings = [item for item in findings if item.kind not in ("stops", "fails")]
            status |= _print_findings(findings)
            started = (start.step for start in run.starts)
            functions = [step.name for step in started if step.kind == StepKind.FUNCTION]
            if why_unchecked(run):
                return 1
            if not functions or isinstance(run.outcome, Failed):
                return status | self._print_end(run)
            effects = f"the step {format_names(functions)} and the steps after it"
        if dry_run:
            echo(f"It would now run {effects}.")
            return status
        if not yes:
            confirm(f"Run {effects} {_CONFIRMATION}", cluster=None)  # It changes no cluster.
        run = asyncio.run(self._run(with_resources=True, runs_functions=True))
        return status | self._print_end(run)

    async def _run(self, *, with_resources: bool, runs_functions: bool) -> LocalRun:
        async with open_program(self._code, with_resources=with_resources) as program:
            run = LocalRun(program, self._saved, runs_functions=runs_functions)
            await run.run()
        self.error = run.error
        return run

    def _print_end(self, run: LocalRun) -> int:
        outcome = run.outcome
        if isinstance(outcome, Completed):
            echo(f"It returned {as_json(outcome.result)}")
        elif isinstance(outcome, Suspended) and outcome.call == "restart":
            echo("It would now restart.")
        elif isinstance(outcome, Suspended):
            echo(f"It would now wait for {format_names(waits_of(run)) or 'its next run'}.")
        elif outcome == CANCELLED:
            echo("It ended as cancelled.")
        elif outcome is not None:
            echo(f"It failed: {outcome.error}")
            if isinstance(self.error, StepFailed):
                self._advise_on(self.error.step)
            return 1
        return 0

    def _advise_on(self, name: str) -> None:
        step = next((step for step in self._saved.steps if step["name"] == name), None)
        if step is not None and step["task_id"]:
            echo(f"That failure is saved. To run the child here, replay {step['task_id']}.")
        elif step is not None and step["kind"] == StepKind.FUNCTION:
            echo(f"That failure is saved. To run the step here, add --from {name!r}.")


def _print_findings(findings: list[Finding]) -> int:
    """Print the findings, and return the exit status: 1 if one of them is a problem."""
    for finding in findings:
        echo(*finding.lines())
    return int(any(LEVELS[finding.kind] == "problem" for finding in findings))


def _debug(error: BaseException) -> None:
    """Open the debugger in the innermost frame that is not Quorate's own."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    frames = frames_of_handler(error)
    frame, last = frames, None
    while frame is not None:
        if not frame.tb_frame.f_globals.get("__name__", "").startswith("quorate."):
            last = frame
        frame = frame.tb_next
    if last is None:
        echo("There is nothing to debug, because your code has not raised this error.")
        return
    last.tb_next = None
    pdb.post_mortem(frames)
