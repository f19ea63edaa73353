"""Finds an `Encrypted` value in the name of a step, which the cluster would store in plaintext.

It must not refuse a name that has such a text by chance, or one that reveals nothing new.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from quorate.conversion.scrubbing import MASK, WORD_CHARACTERS_MAX
from quorate.worker.context import GiveUp, found_mistake
from quorate.worker.steps.interpreter import blocks

if TYPE_CHECKING:
    from quorate.worker.steps.workflow import Workflow


def mistake_in(name: str, workflow: Workflow, earlier: Iterable[str]) -> GiveUp | None:
    """Why a new step cannot have this *name*, after the run has used the *earlier* ones."""
    # An agent names its steps after the tool calls in its encrypted conversation.
    if not workflow.replay.rules.refuses_secret_names or workflow.of_adapters is not None:
        return None
    for secret in workflow.replay.secrets.declared_in(name):
        if len(secret) <= WORD_CHARACTERS_MAX:  # It may be a part of another number by chance.
            is_whole = re.search(rf"(?<!\d){re.escape(secret)}(?!\d)", name)
            if not (is_whole and workflow.replay.rules.refuses_short_secrets):
                continue
        if not any(secret in text for text in _public_texts(workflow, earlier)):
            return found_mistake(
                f"the name {name.replace(secret, MASK)!r} has an Encrypted value, but the names of"
                " steps and signals are stored in plaintext: use a plain id, or the item's index"
            )
    return None


def _public_texts(workflow: Workflow, earlier: Iterable[str]) -> Iterator[str]:
    """The literals of the calling code, and what the cluster has of the task in plaintext."""
    context, replay = workflow.context, workflow.replay
    yield from earlier
    for frame in blocks.of_caller():
        yield repr(frame.f_code.co_consts)
        yield from (value for value in list(frame.f_globals.values()) if type(value) is str)
    yield repr(
        [replay.secrets.arguments, context.task_id, context.key, context.tenant, context.meta]
    )
    if "checkpoint" not in context._reports.encrypted:
        yield repr(context.last_checkpoint)
    yield from (repr(saved.result()) for saved in replay.saved.values())
