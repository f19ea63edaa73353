"""Describe a handler's exception for people: its type, traceback and attributes.

The description has a limited size, and contains only values that the cluster accepts. Describing an
exception never raises another one, even if its `__str__` is broken. Call it with the context
variables of the run, whose secrets it removes.
"""

from __future__ import annotations

import contextlib
import logging
import math
import traceback
from collections.abc import Iterator
from types import MemberDescriptorType, TracebackType
from typing import Any

import msgpack

from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.conversion.scrubbing import run_secrets, scrubbed
from quorate.exception_names import released_name
from quorate.protocol.wire.encoding import INTEGER_MAX, INTEGER_MIN, Format, decode
from quorate.protocol.wire.shortening import shortened

TRACEBACK_BYTES_MAX = 16_000
ATTRIBUTES_BYTES_MAX = 8_000  # The limit for all attributes together.
ATTRIBUTE_CHARACTERS_MAX = 1_000
ATTRIBUTES_MAX = 50
NAME_CHARACTERS_MAX = 255
# A traceback is cut to each of these numbers of innermost frames in turn, until it is small enough.
_FRAME_LIMITS = (50, 20, 8, 3, 1)
_PART_CHARACTERS_MAX = 2_000  # The limit for one frame, or for one exception's message.
_LEVELS = 8  # In the message to the cluster, an attribute is nested at most this many levels deep.
# The modules that call handlers.
_CALLERS = frozenset(
    f"quorate.worker.{name}"
    for name in (
        "executor", "handler", "middleware", "processes.handler_process", "processes.process_pool",
        "runs.calling", "runs.handler_threads", "runs.open_resources", "steps.running.functions",
        "steps.running.engine", "batches",
    )
) | {
    "contextlib", "quorate.django.handlers", "quorate.django.runs",
    "quorate.client.middleware",
}  # fmt: skip

Description = dict[str, Any]


class RaisedInProcess(Exception):
    """Carries the description of an exception that was raised in a handler's subprocess."""

    def __init__(self, description: Description) -> None:
        super().__init__(description["traceback"])
        self.description = description


class WithContainers(Exception):
    """An adapter's exception, whose lists and dicts are stored too, because a replay needs them."""


def describe(error: BaseException) -> Description:
    """The exception's `type`, `traceback` and `attributes`."""
    if isinstance(error.__cause__, RaisedInProcess):
        return error.__cause__.description
    return {
        "type": _type_name(type(error)),
        "traceback": _traceback(error),
        "attributes": _attributes(error),
    }


def message_of(error: BaseException) -> str:
    """The exception's message, scrubbed. It is cut, because callers copy it several times."""
    try:
        return scrubbed(str(error))[:PAYLOAD_BYTES_MAX]
    except Exception as another:  # noqa: BLE001 - A user's exception class may have a broken `__str__`.
        return f"no message, because the exception's __str__ raised {type(another).__name__}"


def encodable(text: str) -> str:
    """Escape the lone surrogates in *text*, because UTF-8 cannot encode them."""
    return text.encode("utf-8", "backslashreplace").decode()


def frames_of_handler(error: BaseException) -> TracebackType | None:
    """The part of the traceback that begins with the handler, without the frames of the worker."""
    frames = error.__traceback__
    while frames is not None and frames.tb_frame.f_globals.get("__name__") in _CALLERS:
        frames = frames.tb_next
    return frames


def log_failure(
    logger: logging.Logger, what: str, text: str, error: BaseException | None, *, is_final: bool
) -> None:
    """Log *what* has failed, with the traceback of *error* or else with its *text*.

    A failure that is not final is a warning, which has the traceback only at the level DEBUG.
    """
    level = logging.ERROR if is_final else logging.WARNING
    if error is None or not (is_final or logger.isEnabledFor(logging.DEBUG)):
        logger.log(level, "%s: %s", what, text)
    elif not isinstance(cause := error.__cause__, RaisedInProcess):
        logger.log(level, "%s", what, exc_info=(type(error), error, frames_of_handler(error)))
    elif logger.isEnabledFor(level):  # The traceback is only text. Formatters show it as any other.
        raised = (type(cause), cause, None)
        record = logger.makeRecord(logger.name, level, __file__, 0, what, (), raised)
        record.exc_text = str(cause).rstrip("\n")
        logger.handle(record)


def _type_name(kind: type[BaseException]) -> str:
    module = "" if kind.__module__ == "builtins" else f"{kind.__module__}."
    return encodable(released_name(f"{module}{kind.__qualname__}")[:NAME_CHARACTERS_MAX])


def _traceback(error: BaseException) -> str:
    """The traceback as Python prints it, with causes and groups. If too long, it is shortened."""
    frames = frames_of_handler(error)
    text = ""
    for frames_max in _FRAME_LIMITS:
        text = encodable("".join(map(_format_part, _parts(error, frames, frames_max))))
        if len(text.encode()) <= TRACEBACK_BYTES_MAX:
            return text
    return shortened(text, TRACEBACK_BYTES_MAX)


def _parts(error: BaseException, frames: TracebackType | None, frames_max: int) -> list[str]:
    """The formatted traceback, with only the innermost *frames_max* frames of each exception."""
    try:
        summary = traceback.TracebackException(type(error), error, frames, limit=-frames_max)
        return list(summary.format())
    except Exception:  # noqa: BLE001 - The exception's attributes may be broken too.
        message = f"{type(error).__name__}: {message_of(error)}\n"
    try:
        return [*traceback.format_tb(frames, limit=-frames_max), message]
    except Exception:  # noqa: BLE001 - Reading the source calls the loader of its module.
        return [message]


def _format_part(part: str) -> str:
    part = scrubbed(part)
    if len(part) <= _PART_CHARACTERS_MAX:
        return part
    return f"{part[:_PART_CHARACTERS_MAX]}… {len(part):,} characters\n"


def _attributes(error: BaseException) -> dict[str, Any]:
    """The public attributes that are JSON's scalars. Others often hold a request's credentials."""
    attributes: dict[str, Any] = {}
    bytes_left = ATTRIBUTES_BYTES_MAX
    with contextlib.suppress(Exception):  # The exception's `__getattribute__` may be broken.
        has_containers = isinstance(error, WithContainers)
        for name, value in _public_attributes(error):
            is_container = has_containers and isinstance(value, list | dict)
            if (plain := _container(value) if is_container else _scalar(value)) is None:
                continue
            bytes_left -= len(msgpack.packb((name, plain)))
            if bytes_left < 0 or len(attributes) >= ATTRIBUTES_MAX:
                break
            attributes[name] = plain
    return attributes


def _public_attributes(error: BaseException) -> Iterator[tuple[str, Any]]:
    """The public attributes, including slot attributes such as `errno`."""
    slots = {
        name: getattr(error, name, None)
        for kind in type(error).__mro__
        for name, member in vars(kind).items()
        if isinstance(member, MemberDescriptorType)
    }
    if isinstance(error, UnicodeError):
        slots.pop("object", None)  # The whole text, which may be a header with a key.
    for name, value in (slots | vars(error)).items():
        if 0 < len(name) <= NAME_CHARACTERS_MAX and not name.startswith("_"):
            yield encodable(name), value


def _scalar(value: Any) -> Any:
    """A string, a number or a bool as the cluster takes it, or None for any other value."""
    kind = type(value)
    if issubclass(kind, str):
        return encodable(scrubbed(str.__str__(value))[:ATTRIBUTE_CHARACTERS_MAX])
    if issubclass(kind, int) and INTEGER_MIN <= value <= INTEGER_MAX:
        return run_secrets.get().scrub_value(value if kind is bool else int(value))
    if issubclass(kind, float) and math.isfinite(value):
        return run_secrets.get().scrub_value(float(value))
    return None


def _container(value: list[Any] | dict[str, Any]) -> Any:
    """A copy of *value* if it is small and the cluster accepts it, and else the start of a text."""
    value = run_secrets.get().scrub_value(value)
    with contextlib.suppress(TypeError, ValueError, OverflowError):
        packed = msgpack.packb(value)
        if len(packed) <= ATTRIBUTE_CHARACTERS_MAX:
            return decode(packed, Format.MSGPACK, around=-_LEVELS)
    return _scalar(str(value))
