"""Writes the Python reference from signatures and docstrings.

The marks in docs/reference/python-api.md decide what is listed, and where. A name that `quorate`
does not export needs its module, as in `client.submissions:Backoff`. Signatures are read from the
source, because those of `inspect` change with the version of Python.
"""

import ast
import inspect
import json
import pkgutil
import re
import textwrap
from collections.abc import Iterator
from functools import cache
from typing import Any, NamedTuple, is_typeddict

from quorate.exports import HOMES
from scripts.manual import ROOT
from scripts.manual.reference.markup import ALIAS

Function = ast.FunctionDef | ast.AsyncFunctionDef
Definition = Function | ast.ClassDef
HEADINGS = {"Args": "Arguments", "Attributes": "Attributes", "Raises": "Raises"}
SECTION = re.compile(r"^(Args|Attributes|Raises|Examples):\n((?:    .*\n?|\n)+)", re.MULTILINE)
# The page's own text says these once, for all entries that have them.
SAID_ONCE = (
    r"\w+: the \w+'s (id|name)\.",
    r"lease_token: that of the task's lease\.",
    r"cursor: the `next` of the page before,.*",
    r"limit: the most entries on the page, up to 1,000\.",
    r"\*\*filters: the `\w+` that a \w+ must match(, or `all=True`)?\.",
    r"InvalidRequest: there is neither a filter nor `all=True`\.",
    r"RequestRefused: .*\((`lease_lost`, `task_unknown`|`operations_full`|`schedule_unknown`)\)\.",
    r"RequestRefused: .*\((`worker_unknown`, `worker_lost`|`operation_unknown`)\)\.",
    r"TaskUnknown: there is no task with this id, or it is no longer kept\.",
    r"TypeError, ValueError: an argument is invalid\.",
    r"timeout: how long to wait, in seconds or as a `timedelta`\. None waits without a limit\.",
    r"\*args: the (handler's arguments(, without the context)?|arguments of the function or .*)\.",
    r"\*\*kwargs: its arguments by name\.( Set the task's options with `using`\.)?",
    r"task: a handler, or the name of a task type\.",
    r"name: a `Signal`, or the signal's name\.",
    r"data: what the workflow's `context.signal` returns\.",
    r"operation_id: the id that was returned when the operation started\.",
    r"\*\*selection: `range` \(an hour by default\), `queue` and `limit`\.",
    # The signature or the summary says these.
    r"\*\*(options|filters): (those of `(Client\.)?resume(_tasks)?`|as in `tasks`)\.",
    r"(name|task_type): (the name of the (task )?type|only this (task type|tenant|queue))\.",
    r"(queue|type): (count )?only the tasks of this (queue|type)\.",
    r"\w+: the (message|JSON text|keys' names|generator function)\.",
    r'from_step: the step, such as "reserve#1"\.',
)
# Other pages have a table of the fields of these types, so their comments are left out.
IN_TABLES = {"TaskOptions", "SubmitOptions", "FailureFilters", "TaskFilters"}
# In a summary, this names a method that does the same.
TWIN = re.compile(rf"(?:^{ALIAS}|^Like |as (?=\S+ does))`([\w.]+)`")
LINE_LENGTH = 88


class Entry(NamedTuple):
    """A name of the reference, such as `Client.submit`, and the module from which it comes."""

    module: str
    name: str

    @classmethod
    def of(cls, word: str) -> "Entry":
        """Read an argument of a mark."""
        module, _, name = word.rpartition(":")
        return cls(f"quorate.{module or HOMES[name.partition('.')[0]]}", name)

    @property
    def value(self) -> Any:
        """The class or function."""
        found = pkgutil.resolve_name(f"{self.module}:{self.name}")
        return found.fget if isinstance(found, property) else found

    @property
    def file(self) -> str:
        """The path of its source in the repository."""
        path = (ROOT / self.value.__module__.replace(".", "/")).resolve()
        return f"{path.relative_to(ROOT).as_posix()}.py"

    @property
    def definition(self) -> Definition:
        """Its syntax tree."""
        owner, _, name = self.value.__qualname__.rpartition(".")
        members = _members(_tree(self.file))
        return (_members(members[owner]) if owner else members)[name]

    @property
    def docstring(self) -> str:
        """The docstring. If programs create the class, also the sections of its constructor."""
        text = ast.get_docstring(self.definition) or ""
        constructor = _members(self.definition).get("__init__")
        more = (ast.get_docstring(constructor) or "") if constructor else ""
        return text + more[more.index("\n") :] if "Args:" in more else text

    @property
    def twin(self) -> "Entry | None":
        """The method that does the same, if the summary of this method names one."""
        owner = self.name.rpartition(".")[0]
        if not owner or not (found := TWIN.search(self.docstring.partition("\n")[0])):
            return None
        return Entry.of(found[1] if "." in found[1] else f"{owner}.{found[1]}")

    @property
    def fields(self) -> list[str]:
        """The attributes that a class describes."""
        return self.described("Attributes")

    def items(self, section: str) -> list[str]:
        """Return the items in a section of the docstring, each on one line."""
        text = textwrap.dedent(dict(SECTION.findall(self.docstring)).get(section, ""))
        return [" ".join(item.split()) for item in re.split(r"\n(?=\S)", text) if item.strip()]

    def described(self, section: str) -> list[str]:
        """Return the names in a section of the docstring, such as "Args"."""
        text = dict(SECTION.findall(self.docstring)).get(section, "")
        return re.findall(r"^    \**(\w+): ", text, re.MULTILINE)


def entries(*words: str) -> Iterator[str]:
    """Describe each of these names. Of those in a row from one file, the first links to it."""
    file = None
    for entry in map(Entry.of, words):
        yield f"### {entry.name}"
        source = "" if entry.file == file else f"[Source](../../{entry.file})"
        file = entry.file
        if is_typeddict(entry.value):  # Its comments describe its fields.
            lines = (ROOT / entry.file).read_text(encoding="utf-8").splitlines()
            quoted = lines[entry.definition.lineno - 1 : entry.definition.end_lineno]
            if entry.name in IN_TABLES:
                quoted = [line.partition("  # ")[0] for line in quoted if line.strip()[:1] != "#"]
            yield from ("\n".join(["```python", *quoted, "```"]), source)
            continue
        if not entry.docstring.startswith(ALIAS):
            yield f"```python\n{_with_values(_signature(entry), entry)}\n```"
        yield f"{SECTION.sub('', entry.docstring).strip()} {source}".rstrip()
        sections = {name: textwrap.dedent(text) for name, text in SECTION.findall(entry.docstring)}
        for name, heading in HEADINGS.items():
            if items := "\n".join(_items(entry, name)):
                yield from (f"**{heading}**", items)
        if "Examples" in sections:
            yield from ("**Example**", sections["Examples"].strip())


@cache
def _tree(file: str) -> ast.Module:
    return ast.parse((ROOT / file).read_text(encoding="utf-8"))


def _members(owner: ast.Module | Definition) -> dict[str, Definition]:
    """Of overloads, the last one stays, which is the implementation."""
    return {each.name: each for each in owner.body if isinstance(each, Definition)}


def _items(entry: Entry, section: str) -> Iterator[str]:
    """List a section, without what the entry's twin or the page's own text says."""
    of_twin = entry.twin.items(section) if entry.twin else []
    for item in entry.items(section):
        is_said = section != "Attributes" and any(re.fullmatch(each, item) for each in SAID_ONCE)
        name, _, text = item.partition(": ")
        if is_said or item in of_twin or (of_twin and re.fullmatch(r"as in `\w+`\.", text)):
            continue
        if _repeats_entry(name, text):
            yield f"- [`{name}`](#{name.lower()})"
        else:
            yield f"- `{name}`: {text}"


def _repeats_entry(name: str, text: str) -> bool:
    """Whether *name* is an error whose own entry says the same as *text*."""
    return name[0].isupper() and name in HOMES and Entry.of(name).docstring.lower() == text.lower()


def _signature(entry: Entry) -> str:
    node, name = entry.definition, entry.name.rpartition(".")[2]
    if not isinstance(node, ast.ClassDef):
        kinds = {"classmethod", "staticmethod", "property"} & set(map(_code, node.decorator_list))
        start = "async def" if inspect.iscoroutinefunction(entry.value) else "def"
        line = _function(f"{start} {name}", _parameters(node), node.returns)
        return "".join(f"@{kind}\n" for kind in kinds) + line
    if issubclass(entry.value, BaseException):
        name += f"({', '.join(map(_code, node.bases))})"
    if not entry.described("Args"):  # Programs get it from Quorate.
        return f"class {name}: ..."
    if isinstance(constructor := _members(node).get("__init__"), Function):
        body = _function("def __init__", _parameters(constructor), None)
    else:
        fields = (each for each in node.body if isinstance(each, ast.AnnAssign))
        body = "\n".join(map(_code, fields))
    return f"class {name}:\n{textwrap.indent(body, '    ')}"


def _with_values(signature: str, entry: Entry) -> str:
    """Replace each default that is the name of a constant with its value."""
    constants = vars(inspect.getmodule(entry.value))
    return re.sub(
        r"(?<= = )[A-Z_]+\b", lambda name: json.dumps(constants[name[0]], default=dict), signature
    )


def _parameters(function: Function) -> list[str]:
    given = function.args
    positional = [*given.posonlyargs, *given.args]
    defaults = [*[None] * (len(positional) - len(given.defaults)), *given.defaults]
    shown = list(map(_parameter, positional, defaults))
    if given.posonlyargs:
        shown.insert(len(given.posonlyargs), "/")
    if given.vararg or given.kwonlyargs:
        shown.append(f"*{_code(given.vararg)}" if given.vararg else "*")
    shown += map(_parameter, given.kwonlyargs, given.kw_defaults)
    return [*shown, f"**{_code(given.kwarg)}"] if given.kwarg else shown


def _parameter(parameter: ast.arg, default: ast.expr | None) -> str:
    return f"{_code(parameter)} = {_code(default)}" if default else _code(parameter)


def _function(start: str, parameters: list[str], returns: ast.expr | None) -> str:
    end = f") -> {_code(returns)}: ..." if returns else "): ..."
    line = f"{start}({', '.join(parameters)}{end}"
    if len(line) <= LINE_LENGTH:
        return line
    return "\n".join([f"{start}(", *(f"    {each}," for each in parameters), end])


def _code(node: ast.AST) -> str:
    return ast.unparse(node).replace("'", '"')
