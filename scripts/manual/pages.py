"""Adapts the repository's Markdown, which is written for GitHub, to the site.

It only reads. The site gets docs/, and under repository/ whatever else a page links to.
"""

import posixpath
import re
from pathlib import Path

from markdown_it import MarkdownIt

from scripts.manual import DOCS, ROOT

# Code is matched too, so that `handlers[0](task)` is not taken for a link.
CODE_OR_LINK = re.compile(r"(?P<ticks>`+).*?(?P=ticks)|\]\((?!\w+:)(?P<path>[^)#]+)", re.DOTALL)
PICTURES = {".gif", ".jpg", ".png", ".svg"}
NOT_SEARCHED = "---\nsearch:\n  exclude: true\n---\n"


def collect() -> dict[str, str | bytes]:
    """Return the content of each file of the site, by its name there."""
    files: dict[str, str | bytes] = {}
    waiting = sorted(DOCS.rglob("*.md"))
    while waiting:
        path = waiting.pop()
        name = name_in_site(path)
        if name in files or not path.exists():  # Zensical reports broken links, with their lines.
            continue
        if path.suffix in PICTURES:
            files[name] = path.read_bytes()
            continue
        text = as_markdown(path)
        waiting += targets(text, path)
        files[name] = relinked(text, path)
    return files


def name_in_site(path: Path) -> str:
    """Return where the site has a file or folder of the repository."""
    if path.is_relative_to(DOCS):
        name = path.relative_to(DOCS).as_posix()
    else:  # Zensical leaves out names that begin with a dot.
        name = f"repository/{path.relative_to(ROOT).as_posix()}".replace("/.", "/")
    if path.is_dir():
        return f"{name}/files.md"
    return name if path.suffix in {".md", *PICTURES} else f"{name}.md"


def targets(text: str, page: Path) -> list[Path]:
    """Return the files and folders that *text*, a part of *page*, links to."""
    links = (found["path"] for found in CODE_OR_LINK.finditer(text))
    return [(page.parent / link).resolve() for link in links if link]


def as_markdown(path: Path) -> str:
    """Return a page itself, a page that shows another file, or one that lists a folder."""
    heading = f"{NOT_SEARCHED}# `{path.relative_to(ROOT).as_posix()}`\n\n"
    if path.is_dir():
        names = sorted(each.name for each in path.glob("[!.]*") if each.name != "__pycache__")
        return heading + "".join(f"- [`{name}`]({path.name}/{name})\n" for name in names)
    text = path.read_text(encoding="utf-8")
    if path.suffix == ".md":
        return with_wide_lists(text)
    return f"{heading}``````{path.suffix.lstrip('.')}\n{text}\n``````\n"


def relinked(text: str, page: Path, folder: str | None = None) -> str:
    """Point the links of *page* to their targets in the site, from its own or another *folder*."""
    if folder is None:
        folder = posixpath.dirname(name_in_site(page))

    def replace(found: re.Match[str]) -> str:
        if not found["path"]:
            return found[0]
        target = name_in_site((page.parent / found["path"]).resolve())
        return f"]({posixpath.relpath(target, folder or '.')}"

    return CODE_OR_LINK.sub(replace, text)


def with_wide_lists(text: str) -> str:
    """Indent the content of list items by four spaces, and set the items apart.

    GitHub needs neither. Without them, Python-Markdown ends a list at an item's code block.
    """
    lines = text.splitlines()
    added = [""] * len(lines)
    for token in MarkdownIt().parse(text):
        if token.type == "list_item_open" and token.map:
            first, end = token.map
            added[first] = f"\n{added[first]}"
            for number in range(first + 1, end):
                added[number] += " " * (4 - len(f"{token.info}{token.markup} "))
    return "".join(f"{prefix}{line}\n" for prefix, line in zip(added, lines, strict=True))
