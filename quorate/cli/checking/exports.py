"""The file of `quorate task --export`: one task with its steps, as JSON.

Reading a file runs no code, and trusts nothing in it.
"""

from __future__ import annotations

import os
import tempfile
from pathlib import Path
from typing import Any, NotRequired, TypedDict, cast

import msgspec

from quorate.base.errors import ConfigurationError
from quorate.base.system.volumes import describe_error
from quorate.cli.checking.saved_tasks import SavedTask
from quorate.protocol import types
from quorate.protocol.wire.encoding import Format, Undecodable, decode, encode
from quorate.protocol.wire.saved_text import text_of

FORMAT = "quorate-task"
VERSION = 1
_LEVELS = 4  # How deep the file nests a step's result.


class _Task(TypedDict):
    """The fields that a replay reads. All others are for people."""

    id: str
    type: str
    data: Any
    argument: NotRequired[str]
    queue: str
    status: types.TaskStatus
    attempts: int
    max_attempts: int
    deliveries: int
    lease_token: int | None
    timeout: float | None
    meta: dict[str, str]
    traceparent: str | None
    schedule: str | None
    run_at: str | None
    progress: Any
    error: str | None
    depends_on: list[str]
    blocked_on: list[str]
    replay: NotRequired[int]


class _Contents(TypedDict):
    task: _Task
    steps: types.StepPage | None


def write_export(saved: SavedTask, path: Path) -> None:
    """Write the file atomically, readable only by its owner, or raise `ConfigurationError`."""
    contents = {"format": FORMAT, "version": VERSION, "task": saved.task, "steps": saved.page}
    text = msgspec.json.format(encode(contents, Format.JSON)) + b"\n"
    try:
        if path.exists() and not path.is_file():  # Renaming would replace a device or a pipe.
            path.write_bytes(text)
            return
        with tempfile.TemporaryDirectory(dir=path.parent, prefix=".quorate-") as directory:
            partial = Path(directory) / "export"
            partial.touch(0o600)
            partial.write_bytes(text)
            partial.replace(path)
    except OSError as error:
        raise ConfigurationError(f"cannot write {path}: {describe_error(error)}") from None


def read_export(path: str | os.PathLike[str]) -> SavedTask:
    """Read a file that `write_export` has written.

    Raises:
        ConfigurationError: it is unreadable, cut off or damaged, or is no export.
    """
    try:
        content = Path(path).read_bytes()
    except OSError as error:
        raise ConfigurationError(f"cannot read {path}: {describe_error(error)}") from None
    not_an_export = f"{path} is not a file that `quorate task ID --export` has written"
    try:
        contents: Any = decode(text_of(content).encode(), Format.JSON, around=_LEVELS)
    except (Undecodable, UnicodeDecodeError) as error:
        if f'"{FORMAT}"' not in text_of(content[:800], "replace"):  # An export names it early.
            raise ConfigurationError(not_an_export) from None
        raise ConfigurationError(f"{path} is cut off or damaged: {error}") from None
    if not isinstance(contents, dict) or contents.get("format") != FORMAT:
        raise ConfigurationError(not_an_export)
    if (version := contents.get("version")) != VERSION:
        raise ConfigurationError(
            f"{path} has the format version {version!r}, but this Quorate reads version {VERSION}"
        )
    try:
        msgspec.convert(contents, _Contents)
    except msgspec.ValidationError as error:
        raise ConfigurationError(f"{path} is damaged: {error}") from None
    page = contents["steps"]
    whole = None if page is None else {**page, "after": None, "more": False}
    return SavedTask(cast("dict[str, Any]", contents["task"]), whole)
