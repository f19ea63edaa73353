"""Shortens a conversation until it fits into a checkpoint, or into a model's context window."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from pydantic_ai import (
    BinaryContent,
    FilePart,
    ModelMessage,
    ModelMessagesTypeAdapter,
    SystemPromptPart,
    TextPart,
    ToolReturnPart,
    UserPromptPart,
)

from quorate.worker.context import Context

BYTES_MAX = 500_000  # A checkpoint may have 1 MiB, also if it is written as base64 and encrypted.
_LEFT_OUT = "(A file is no longer part of this conversation.)"

log = logging.getLogger(__name__)


def shortened(history: Sequence[ModelMessage], *, bytes_max: int = BYTES_MAX) -> list[ModelMessage]:
    """Return as much of *history* as fits into *bytes_max*, and log what is left out.

    It first replaces files, such as images, with a remark, and then drops whole exchanges. Both
    begin with the oldest. System prompts stay.

    Args:
        history: the messages, as from `all_messages()`. They are not changed.
        bytes_max: how large the result may be as JSON. The default fits into a checkpoint.

    Raises:
        ValueError: *bytes_max* is not a positive integer.
    """
    if type(bytes_max) is not int or bytes_max <= 0:
        raise ValueError(f"bytes_max must be a positive integer, not {bytes_max!r}")
    kept = list(history)
    before = size = sum(map(_size, kept))
    if size <= bytes_max:
        return kept
    for index, message in enumerate(kept):
        if size > bytes_max:
            kept[index] = _with_parts(message, [_without_files(part) for part in message.parts])
            size += _size(kept[index]) - _size(message)
    if size > bytes_max:
        kept = _newest(kept, size - bytes_max)
    context = Context.current()
    (log if context is None else context.log).info(
        "the conversation has %d bytes, the limit is %d: left out files and %d of %d messages",
        *(before, bytes_max, len(history) - len(kept), len(history)),
    )
    return kept


def _newest(history: list[ModelMessage], excess: int) -> list[ModelMessage]:
    """Drop the oldest exchanges, at least *excess* bytes, and keep the system prompts.

    The result may be empty. The agent then adds its system prompts again.
    """
    prompts = [part for part in history[0].parts if isinstance(part, SystemPromptPart)]
    excess += _size(_with_parts(history[0], prompts))
    for index, message in enumerate(history):
        if excess <= 0 and _begins_exchange(message):
            return [_with_parts(message, [*prompts, *message.parts]), *history[index + 1 :]]
        excess -= _size(message)
    return []


def _begins_exchange(message: ModelMessage) -> bool:
    has_prompt = any(isinstance(part, UserPromptPart) for part in message.parts)
    return has_prompt and not any(isinstance(part, ToolReturnPart) for part in message.parts)


def _size(message: ModelMessage) -> int:
    return len(ModelMessagesTypeAdapter.dump_json([message]))


def _with_parts(message: ModelMessage, parts: Any) -> ModelMessage:
    return replace(message, parts=parts)


def _without_files(value: Any) -> Any:
    match value:
        case BinaryContent():
            return _LEFT_OUT
        case FilePart():
            return TextPart(_LEFT_OUT)
        case UserPromptPart() | ToolReturnPart():
            return replace(value, content=_without_files(value.content))
        case list() | tuple():
            return [_without_files(item) for item in value]
        case dict():
            return {key: _without_files(item) for key, item in value.items()}
    return value
