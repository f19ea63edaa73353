"""The options with which `quorate resume` settles steps."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, TypeVar

import click

from quorate.base.values.step_values import RAISED
from quorate.cli.commands.filters import advised_resume
from quorate.cli.commands.options import json_value
from quorate.protocol import types

F = TypeVar("F", bound=Callable[..., Any])


def _read_results(
    _context: click.Context, _option: click.Parameter, pairs: tuple[tuple[str, str], ...]
) -> dict[str, Any]:
    results = {}
    for step, text in pairs:
        if step in results:
            raise click.BadParameter(f"{step} has two results")
        results[step] = json_value(text, f"the result of {step}")
    return results


_result_option = click.option(
    "--result",
    "results",
    nargs=2,
    multiple=True,
    metavar="STEP JSON",
    callback=_read_results,
    help="Give a step its result instead of running it again, because it has had its effect. This "
    "also replaces a placeholder. With an encryption key, the result is encrypted.",
)
_past_option = click.option(
    "--past",
    multiple=True,
    metavar="STEP",
    help="This completed compensation has undone nothing, so go on past it. It is discarded, and "
    "gets a new key. Without --from, no other step may follow it.",
)
_accept_option = click.option(
    "--accept",
    multiple=True,
    metavar="STEP",
    help="Let the replay give this step other inputs than it was saved with. With filters, the "
    "step must have completed.",
)
_fail_option = click.option(
    "--fail",
    multiple=True,
    metavar="STEP",
    help="Let this paused step fail with its last error. The handler gets the failure, and may "
    "undo the earlier steps.",
)


def options(command: F) -> F:
    """Add `--result`, `--fail`, `--past` and `--accept`. Each can be repeated."""
    return _result_option(_fail_option(_past_option(_accept_option(command))))


def check_usage(task_ids: tuple[str, ...], given: dict[str, Any]) -> None:
    """Raise `click.UsageError` if these options do not fit the others."""
    if given["fail"] and (len(task_ids) != 1 or given["from_step"] is not None):
        raise click.UsageError("--fail requires the ID of one workflow, and no --from")
    if (given["results"] or given["past"]) and len(task_ids) != 1:
        raise click.UsageError("--result and --past require the ID of one workflow")
    if (given["results"] or given["past"] or given["accept"]) and not given["keep_keys"]:
        raise click.UsageError("--result, --past and --accept cannot be combined with --new-keys")


def as_arguments(given: dict[str, Any]) -> Iterator[str]:
    """The options that an advised command must repeat. A result may be secret, so it is omitted."""
    for step in given["results"]:
        yield from ("--result", step, "JSON")
    for step in given["accept"]:
        yield from ("--accept", step)


def way_to_finish(group: types.ResumeGroup) -> Iterator[str]:
    """The plain resume of workflows that have compensated, and then raised their own exception.

    Only the user knows whether that was meant, or was a bug that has skipped a compensation.
    """
    if group["compensations"] and any(cause.endswith(RAISED) for cause in group["causes"]):
        command, each = advised_resume(group["example"]), ", for each id" * (group["count"] > 1)
        yield f"  FIRST, if that exception has skipped a compensation, finish it{each}: {command}"


def ways_past(group: types.ResumeGroup, flags: list[str], to: str) -> Iterator[str]:
    """The commands that go past compensations. They take one id, so they have the example's.

    They name no compensation, because only the user knows which one has undone nothing.
    """
    words, each = [group["example"], *flags], ", for each id" * (group["count"] > 1)
    if group.get("past_to_finish"):
        command = advised_resume(*words, "--past", "COMPENSATION")
        yield f"  To repeat the failed compensation{each}, if later ones undid nothing: {command}"
    if step := group.get("past_from"):
        command = advised_resume(*words, "--from", step, "--past", "COMPENSATION")
        yield f"  {to} go forward instead{each}, if no compensation has undone anything: {command}"
