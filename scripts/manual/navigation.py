"""Reads the site's navigation from docs/README.md, so that there is no second list of pages.

A heading there is a tab, and a list item that begins in bold is a group. Each link without an
anchor is a page. If that page is a folder's README.md, the folder's other pages follow it.
"""

import re
from pathlib import Path
from typing import TypeAlias

from scripts.manual import DOCS
from scripts.manual.pages import name_in_site, targets

Entries: TypeAlias = list["str | dict[str, Entries]"]
INDEX = DOCS / "README.md"
SHORTCUTS = "Common questions"  # This section links to pages that the others list.


def tree() -> Entries:
    """Return the setting `nav`."""
    tabs: Entries = [{"Home": [INDEX.name]}]
    for section in INDEX.read_text(encoding="utf-8").split("\n## ")[1:]:
        heading, _, body = section.partition("\n")
        if heading == SHORTCUTS:
            continue
        entries: Entries = []
        for item in re.sub(r"\]\([^)]*#", "", body).split("\n- "):
            listed = [_entry(page) for page in targets(item, INDEX)]
            group = re.match(r"\*\*(.+?)\*\*", item)
            entries += [{group[1]: listed}] if group else listed
        tabs.append({heading: entries})
    return tabs


def _entry(page: Path) -> str | dict[str, Entries]:
    name = name_in_site(page)
    if page.name != INDEX.name:
        return name
    below = [name_in_site(each) for each in sorted(page.parent.glob("*.md")) if each != page]
    if not below:
        return name
    title = page.read_text(encoding="utf-8").partition("\n")[0].removeprefix("# ")
    return {title: [name, *below]}
