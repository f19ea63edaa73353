"""Prepares the manual for language models, in the format of https://llmstxt.org.

It only reads. The pages and their order are those of the site's navigation.
"""

import re
from collections.abc import Iterator

from scripts.manual import DOCS, ROOT, navigation, pages


def files() -> dict[str, str]:
    """Return `llms.txt`, `llms-full.txt` and the Markdown of each page, by their names."""
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    head = f"# Quorate\n\n> {_first_paragraph(readme)}\n"
    index, whole, found = [head], [head], {}
    for tab in navigation.tree()[1:]:
        assert isinstance(tab, dict), "each heading of the manual is a tab"
        ((heading, entries),) = tab.items()
        # A reader may skip the section of this name.
        index.append(f"\n## {'Optional' if heading == 'Internals' else heading}\n\n")
        for name in _names(entries):
            path = DOCS / name
            text = path.read_text(encoding="utf-8")
            title = text.partition("\n")[0].removeprefix("# ")
            summary = re.split(r"(?<=[.:]) ", _first_paragraph(text))[0].removesuffix(":")
            index.append(f"- [{title}]({name}){summary and ': '}{summary}\n")
            whole.append(f"\n<!-- {name} -->\n\n{pages.relinked(text, path, folder='')}")
            found[name] = pages.relinked(text, path)
    return found | {"llms.txt": "".join(index), "llms-full.txt": "".join(whole)}


def _names(entries: navigation.Entries) -> Iterator[str]:
    for entry in entries:
        if isinstance(entry, str):
            yield entry
        else:
            yield from (name for below in entry.values() for name in _names(below))


def _first_paragraph(text: str) -> str:
    """The prose after the title, on one line and without links. A page may have none."""
    paragraph = text.split("\n\n")[1]
    if paragraph.startswith(("#", "|", "```", "- ", "!")):
        return ""
    return " ".join(re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", paragraph).split())
