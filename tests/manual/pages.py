"""Reads the Markdown pages: their prose, headings and code blocks."""

import re
import textwrap
from functools import cache
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[2]
PAGES = sorted(
    str(page.relative_to(ROOT))
    for pattern in ("*.md", "docs/**/*.md", "benchmarks/*.md", "chaos/*.md")
    for page in ROOT.glob(pattern)
)
FENCED = re.compile(r"^ *```(\w*)\n(.*?)^ *```$", re.DOTALL | re.MULTILINE)


class Block(NamedTuple):
    language: str
    text: str


def blocks(page):
    found = FENCED.findall((ROOT / page).read_text())
    return [Block(language, textwrap.dedent(text)) for language, text in found]


def code(page, language="python"):
    return [block.text for block in blocks(page) if block.language == language]


def block(page, part, language="python"):
    """The only block that contains *part*, such as `def greet`. Positions change with each edit."""
    found = [each for each in code(page, language) if part in each]
    assert len(found) == 1, f"{len(found)} blocks of {page} contain {part!r}"
    return found[0]


@cache
def prose(page):
    return FENCED.sub("", (ROOT / page).read_text())


def spans(text):
    """What stands between backticks."""
    return [" ".join(span.split()) for span in re.findall(r"`([^`]+)`", text)]


def anchors(page):
    """The anchors that GitHub gives the headings."""
    headings = re.findall(r"^#+ (.*)", prose(page), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", each.lower()).replace(" ", "-") for each in headings}


def session(text):
    """Each command of a `console` block, with a pattern for its output, in which … is any text."""
    for part in re.split(r"^\$ ", text, flags=re.MULTILINE)[1:]:
        command, _, output = part.partition("\n")
        yield command, re.compile(".*".join(map(re.escape, output.strip().split("…"))), re.DOTALL)
