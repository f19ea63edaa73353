"""Writes the options of a task into the files that cannot read their table: `make reference`.

Type checkers and the dashboard need the options as source text. An option's type follows from its
JSON Schema, unless the `special` types of a `Notation` have it.
"""

import json
import re
import textwrap
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import click

from quorate.django.task import OPTIONS as OF_DJANGO
from quorate.protocol.validation.fields import Field
from quorate.protocol.validation.task_options import (
    COPIED,
    FORWARD_OUTPUT,
    OF_TYPE,
    OF_USERS,
    OPTIONS,
    TYPE,
)

ROOT = Path(__file__).resolve().parents[1]
LINE_LENGTH = 100


class Notation(NamedTuple):
    """How one kind of declaration writes the types of options."""

    types: Mapping[str, str]  # By a schema's format or type. `{}` is the type of the members.
    special: Mapping[str, str]  # By an option's name.
    words: str = "Literal[{}]"
    between_words: str = ", "

    def type_of(self, option: Field[Any]) -> str:
        """The type of the option's values, without None."""
        return self.special.get(option.name) or self._written(option.check.schema, option.name)

    def _written(self, schema: Mapping[str, Any], name: str) -> str:
        match schema:
            case {"anyOf": choices}:
                return " | ".join(self._written(each, name) for each in choices)
            case {"enum": words}:
                return self.words.format(self.between_words.join(map(json.dumps, words)))
            case {"items": members} | {"additionalProperties": dict(members)}:
                return self.types[schema["type"]].format(self._written(members, name))
            case {"type": kind} if kind != "object":
                return self.types.get(schema.get("format", ""), self.types[kind])
        raise ValueError(f"the type of {name} does not follow from its schema: add it to `special`")


GIVEN = Notation(
    {
        "string": "str",
        "date-time": "PointInTime",
        "boolean": "bool",
        "integer": "int",
        "number": "Duration",
        "array": "Sequence[{}]",
        "object": "Mapping[str, {}]",
    },
    special={
        "queue": "str | Queue",
        "backoff": "Backoff",
        "limits": "LimitUnits",
        "depends_on": "Sequence[str | HasId]",
        "notify": "Notify | HasType | str",
        **dict.fromkeys(("idempotency_key", "key", "tenant", "unique_key"), "str | int"),
    },
)
RETURNED = Notation(
    {
        "string": "str",
        "uuid": "Id",
        "date-time": "Time",
        "boolean": "bool",
        "integer": "Count",
        "number": "Seconds",
        "array": "list[{}]",
        "object": "dict[str, {}]",
    },
    special={
        "priority": "Annotated[Count, Keywords(maximum=PRIORITY_MAX)]",
        "backoff": "Backoff",
        "notify": "Notify",
    },
)
# What `/openapi.json` says about a returned option.
NOTES = {"origin": "The task whose handler submitted this task."}
TYPESCRIPT = Notation(
    {
        "string": "string",
        "date-time": "Date | string",
        "boolean": "boolean",
        "integer": "number",
        "number": "number",
        "array": "readonly {}[]",
        "object": "Record<string, {}>",
    },
    special={
        "backoff": "{ initial?: number; multiplier?: number; max?: number; jitter?: number }",
        "limits": "readonly string[] | Record<string, number>",
        "debounce_version": "number | bigint",
        "depends_on": "readonly (string | { readonly id: string })[]",
        "notify": "{ type: string; queue?: string; on?: readonly Ending[] }",
    },
    words="{}",
    between_words=" | ",
)


def stale_files() -> dict[Path, str]:
    """Return each file that differs from the table, with the text that it should have."""
    of_task = [each for each in (*OF_USERS, FORWARD_OUTPUT) if each not in OF_TYPE]
    declarations = {
        "quorate/client/submissions.py": {
            "class TaskOptions": _given(OF_TYPE),
            "class SubmitOptions": _given(of_task),
        },
        "quorate/protocol/types/tasks.py": {"class ReturnedOptions": _returned()},
        "quorate/django/task.py": {"class QuorateTask": _of_django()},
        "clients/typescript/src/tasks.ts": {"export interface SubmitOptions": _of_typescript()},
        "clients/typescript/src/sizes.ts": {"const LENGTHS": _lengths()},
        "gateway/dashboard/copies.js": {"const COPIED": (f'\t"{name}",' for name in COPIED)},
    }
    stale = {}
    for path, bodies in declarations.items():
        old = new = (ROOT / path).read_text(encoding="utf-8")
        for start, lines in bodies.items():
            new = _with_body(new, start, lines)
        if new != old:
            stale[ROOT / path] = new
    return stale


def _with_body(text: str, start: str, lines: Iterable[str]) -> str:
    """Replace the indented lines after a declaration's first line and its docstring, if any."""
    docstring = r' +"""(?s:.*?)"""\n\n'
    found = re.search(rf"^{start}\b.*\n(?:{docstring})?((?:[ \t].*\n)*)", text, re.MULTILINE)
    assert found, f"`{start}` is missing"
    return text[: found.start(1)] + "".join(f"{line}\n" for line in lines) + text[found.end(1) :]


def _lengths() -> Iterator[str]:
    for field in (TYPE, *OF_USERS):
        if limit := field.schema.get("maxLength") or field.schema.get("maxItems"):
            yield f"\t{field.name}: {limit},"


def _given(options: Iterable[Field[Any]]) -> Iterator[str]:
    for option in options:
        line = f"    {option.name}: {GIVEN.type_of(option)} | None"
        summary = re.split(r"(?<=\.) ", option.description)[0]
        if len(commented := f"{line}  # {summary}") <= LINE_LENGTH:
            yield commented
        else:
            yield from (*_wrapped(summary, "    # "), line)


def _returned() -> Iterator[str]:
    for name, option in OPTIONS.items():
        if option.is_returned:
            may_be_null = option.unset is None or option.needs
            type_ = RETURNED.type_of(option) + (" | None" if may_be_null else "")
            noted = f'Annotated[{type_}, "{NOTES[name]}"]' if name in NOTES else type_
            yield f"    {name}: {noted}"


def _of_django() -> Iterator[str]:
    for name, option in OPTIONS.items():
        if name in OF_DJANGO:
            is_collection = option.check.schema.get("type") in ("array", "object")
            default = "field(default=None, hash=False)" if is_collection else "None"
            yield f"    {name}: {GIVEN.type_of(option)} | None = {default}"


def _of_typescript() -> Iterator[str]:
    # Its handlers pass `origin_tenant` on by themselves.
    for option in (*OF_USERS, OPTIONS["origin_tenant"]):
        if len(comment := f"\t/** {option.description} */") < LINE_LENGTH:
            yield comment
        else:
            yield from ("\t/**", *_wrapped(option.description, "\t * "), "\t */")
        yield f"\t{option.name}?: {TYPESCRIPT.type_of(option)};"


def _wrapped(text: str, indent: str) -> list[str]:
    width = LINE_LENGTH - len(indent.expandtabs(2))
    return [indent + line for line in textwrap.wrap(text, width)]


if __name__ == "__main__":
    for file, content in stale_files().items():
        file.write_text(content, encoding="utf-8", newline="\n")
        click.echo(f"Updated {file.relative_to(ROOT)}")
