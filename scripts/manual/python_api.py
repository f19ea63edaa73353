"""Fills the Python reference from the code.

docs/reference/python-api.md decides what is listed, and where. Each entry is one line, with a
signature, a link to the source and a summary. In the site, the whole docstring takes its place.

To add an entry, write a line such as "- [`Client.submit`]()", and run `make reference`. A name that
`quorate` does not export also needs the link to its file.
"""

import inspect
import json
import pkgutil
import re
from typing import Any, NamedTuple, is_typeddict

from quorate.exports import HOMES
from scripts.manual import DOCS, ROOT

PAGE = DOCS / "reference/python-api.md"
ENTRY = re.compile(
    r"^- \[`(?:await )?(?P<name>[\w.]+)[^`]*`\]\((?P<link>[\w./]*)\).*", re.MULTILINE
)


class Entry(NamedTuple):
    """A name of the reference, such as `Client.submit`, and the module from which it comes."""

    module: str
    name: str

    @classmethod
    def of(cls, line: re.Match[str]) -> "Entry":
        """Read a line that matches `ENTRY`."""
        linked = line["link"].removeprefix("../../").removesuffix(".py").replace("/", ".")
        linked = linked.removeprefix("quorate.")
        return cls(f"quorate.{HOMES.get(line['name'].partition('.')[0], linked)}", line["name"])

    @property
    def value(self) -> Any:
        """The class or function."""
        found = pkgutil.resolve_name(f"{self.module}:{self.name}")
        return found.fget if isinstance(found, property) else found

    @property
    def docstring(self) -> str:
        """The docstring; for a class, together with that of its own constructor."""
        parts = (self.value, vars(self.value).get("__init__"))
        return "\n\n".join(inspect.cleandoc(each.__doc__ or "") for each in parts if each)

    @property
    def fields(self) -> list[str]:
        """The keys of a `TypedDict`, or the attributes that a class describes."""
        if is_typeddict(self.value):
            return list(self.value.__annotations__)
        return self.described("Attributes")

    def described(self, section: str) -> list[str]:
        """Return the names in a section of the docstring, such as "Args"."""
        text = self.docstring.partition(f"\n{section}:\n")[2].partition("\n\n")[0]
        return re.findall(r"^    \**(\w+): ", text, re.MULTILINE)

    @property
    def is_called(self) -> bool:
        """Whether programs call it. They get most classes, such as `Handle`, from Quorate."""
        found = pkgutil.resolve_name(f"{self.module}:{self.name}")
        return inspect.isfunction(found) or bool(self.described("Args"))


def entries() -> list[Entry]:
    """Return what the page lists."""
    return [Entry.of(line) for line in ENTRY.finditer(PAGE.read_text(encoding="utf-8"))]


def refreshed(text: str) -> str:
    """Return the page with the signatures, files and summaries that the code has now."""
    return ENTRY.sub(lambda line: _line(Entry.of(line)), text)


def expanded(text: str) -> str:
    """Return the page for the site, in which mkdocstrings describes each entry."""
    return ENTRY.sub(lambda line: _section(Entry.of(line)), text)


def _line(entry: Entry) -> str:
    value, shown = entry.value, entry.name
    if entry.is_called:
        parameters = inspect.signature(value).parameters.values()
        bare = [each.replace(annotation=each.empty) for each in parameters if each.name != "self"]
        shown += str(inspect.Signature(bare)).replace("'", '"').replace("typing.", "")
        shown = shown.replace("<factory>", "…")
    if inspect.iscoroutinefunction(value):
        shown = f"await {shown}"
    file = (ROOT / value.__module__.replace(".", "/")).resolve().relative_to(ROOT.resolve())
    summary = entry.docstring.partition("\n")[0]
    if entry.fields and not entry.is_called:
        summary += f" It has {', '.join(f'`{name}`' for name in entry.fields)}."
    return f"- [`{shown}`](../../{file}.py): {summary}"


def _section(entry: Entry) -> str:
    value = entry.value
    if is_typeddict(value):  # Its comments describe its fields.
        heading = _directive(f"{entry.module}.{entry.name}", show_docstring_description=False)
        return f"{heading}\n```python\n{inspect.getsource(value)}```\n"
    # The name of an alias, such as `set_schedule`, leads to no docstring in the source.
    defined = re.sub(r"\w+$", value.__name__, entry.name)
    return _directive(
        f"quorate.{defined}",
        heading=entry.name,
        toc_label=entry.name.rpartition(".")[2],
        merge_init_into_class=entry.is_called,
        show_bases=inspect.isclass(value) and issubclass(value, Exception),
    )


def _directive(path: str, **options: object) -> str:
    return f"\n::: {path}\n    options: {json.dumps(options)}\n"


if __name__ == "__main__":
    PAGE.write_text(refreshed(PAGE.read_text(encoding="utf-8")), encoding="utf-8")
