"""The pages are prepared for the site without a loss. The gate builds it with `make docs`."""

import json
import re

import markdown
import pytest

from scripts.manual import DOCS, llms, navigation, pages


def test_the_navigation_has_every_page_once():
    listed = re.findall(r'"(?!repository/)([^"]+\.md)"', json.dumps(navigation.tree()))

    assert sorted(DOCS / name for name in listed) == sorted(DOCS.rglob("*.md"))


@pytest.mark.parametrize(
    ("written", "in_site"),
    [
        ("[a](workers.md#retries)", "[a](workers.md#retries)"),
        ("[a](../../README.md#speed)", "[a](../repository/README.md#speed)"),
        ("[`a`](../../deploy/alerts.yml)", "[`a`](../repository/deploy/alerts.yml.md)"),
        ("[a](../../.github)", "[a](../repository/github/files.md)"),
        ("[a](https://example.com/b)", "[a](https://example.com/b)"),
        ("`Signal[bool](name)`", "`Signal[bool](name)`"),
    ],
)
def test_a_link_leads_to_the_place_of_its_target_in_the_site(written, in_site):
    assert pages.relinked(written, DOCS / "guide/python.md") == in_site


def test_the_files_for_language_models_have_every_page():
    files = llms.files()

    listed = re.findall(r"^- \[.+?\]\((.+?)\)", files["llms.txt"], re.MULTILINE)

    assert {*listed, "README.md"} >= {e.relative_to(DOCS).as_posix() for e in DOCS.rglob("*.md")}
    assert all(files[name].partition("\n")[0] in files["llms-full.txt"] for name in listed)
    assert "](workflows/first-workflow.md#the-rules)" in files["llms-full.txt"]


def test_a_numbered_list_goes_on_after_an_item_with_several_parts():
    written = "1. Stop it.\n\n   Then check:\n   - the log\n   - the disk\n2. Start it.\n"

    html = markdown.markdown(pages.with_wide_lists(written))

    assert " ".join(re.findall(r"<(/?[ou]l|li)>", html)) == "ol li ul li li /ul li /ol"
