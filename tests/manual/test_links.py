"""Links within the repository lead to a file and a heading. Other sites are not requested."""

import re

import pytest

from tests.manual.pages import PAGES, ROOT, anchors, prose

pytestmark = pytest.mark.scan


def links(page):
    for link in re.findall(r"\]\((?!https?:|mailto:)([^)]+)\)", prose(page)):
        path, _, anchor = link.partition("#")
        yield ((ROOT / page).parent / path).resolve() if path else ROOT / page, anchor


def test_every_link_has_its_target():
    broken = [
        f"{page}: {target}#{anchor}"
        for page in PAGES
        for target, anchor in links(page)
        if not target.exists() or (anchor and anchor not in anchors(target))
    ]

    assert broken == []


def test_the_index_leads_to_every_page():
    indexes = ("README.md", "docs/README.md", "docs/exercises/README.md")

    listed = {target for index in indexes for target, _ in links(index)}

    assert set(ROOT.glob("docs/**/*.md")) - listed == set()


def test_the_pages_that_messages_and_comments_name_exist():
    folders = ("quorate", "cluster", "gateway", "node", "chaos", "benchmarks")
    files = [file for folder in folders for file in ROOT.glob(f"{folder}/**/*.py")]
    files += [file for file in ROOT.glob("deploy/**/*.*") if file.suffix != ".pyc"]

    named = {page for file in files for page in re.findall(r"docs/[\w/-]+\.md", file.read_text())}

    assert named - set(PAGES) == set()
