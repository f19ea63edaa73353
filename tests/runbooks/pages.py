"""Finds the runbooks in `docs/operating`: the sections that change files or members."""

import re
import textwrap

from tests.manual.pages import FENCED, ROOT, spans

FOLDER = ROOT / "docs/operating"
_CHANGES = re.compile(
    r"(^|[\n;&] *|sudo )(mv|rm|cp) "
    r"|\bsystemctl (stop|start|restart)\b"
    r"|\bquorate cluster (add|remove|lead|continue-without|roll|upgrade)\b"
    r"|\bquorate (backup|restore|resubmit|delete|dlq delete|queues purge) \S"
    r"|\bkubectl .*\b(delete|patch) |\bhelm (upgrade|uninstall) |\bdocker compose down\b"
)


def sections(page):
    """The text below each heading of a page, by its anchor."""
    text = (FOLDER / page).read_text()
    headings = [
        heading
        for heading in re.finditer(r"^#+ (.*)", text, re.MULTILINE)
        if text.count("```", 0, heading.start()) % 2 == 0
    ]
    ends = [heading.start() for heading in headings[1:]] + [len(text)]
    return {
        re.sub(r"[^\w -]", "", heading[1].lower()).replace(" ", "-"): text[heading.end() : end]
        for heading, end in zip(headings, ends, strict=True)
    }


def blocks(runbook):
    """All shell blocks of `PAGE#ANCHOR`, in their order."""
    page, anchor = runbook.split("#")
    found = FENCED.findall(sections(page)[anchor])
    return [textwrap.dedent(block) for kind, block in found if kind == "sh"]


def scripts(runbook):
    """The shell blocks and then the inline commands of `PAGE#ANCHOR` that change something."""
    page, anchor = runbook.split("#")
    text = sections(page)[anchor]
    return [
        each for each in [*blocks(runbook), *spans(FENCED.sub("", text))] if _CHANGES.search(each)
    ]


def runbooks():
    """All runbooks, each as `PAGE#ANCHOR`."""
    pages = sorted(page.name for page in FOLDER.glob("*.md"))
    named = (f"{page}#{anchor}" for page in pages for anchor in sections(page))
    return set(filter(scripts, named))
