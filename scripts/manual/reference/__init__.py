"""Fills the generated parts of docs/reference from the code: `make reference`.

A page asks for a part with `<!-- make reference: NAME ARGUMENT… -->`, and ends it with
`<!-- end -->`. Everything outside these marks is written by hand. The parts are committed, so
they must not depend on the host, the terminal, or the versions of Python and Click.
"""

import re
from collections.abc import Callable, Iterable
from pathlib import Path

from scripts.manual import DOCS
from scripts.manual.reference import commands, http_api, limits, metrics, python_api, responses

PART = re.compile(r"(?P<mark><!-- make reference: (?P<words>.*?)-->).*?<!-- end -->", re.DOTALL)
# Each writer takes the arguments in the mark, and gives paragraphs of Markdown.
WRITERS: dict[str, Callable[..., Iterable[str]]] = {
    "client-settings": commands.client_settings,
    "commands": commands.commands,
    "errors": http_api.errors,
    "exit-statuses": commands.exit_statuses,
    "limits": limits.limits,
    "metrics": metrics.metrics,
    "python": python_api.entries,
    "responses": responses.responses,
    "retry-defaults": http_api.retry_defaults,
    "routes": http_api.routes,
    "settings": commands.settings,
    "task-options": http_api.task_options,
}


def stale_pages() -> dict[Path, str]:
    """Return each page that differs from the code, with the text that it should have."""
    old = {page: page.read_text(encoding="utf-8") for page in sorted(DOCS.glob("reference/*.md"))}
    return {page: new for page, text in old.items() if (new := PART.sub(_filled, text)) != text}


def _filled(part: re.Match[str]) -> str:
    assert part[0].count("<!-- make reference") == 1, f"{part['mark']} lacks its <!-- end -->"
    name, *arguments = part["words"].split()
    return "\n\n".join([part["mark"], *filter(None, WRITERS[name](*arguments)), "<!-- end -->"])
