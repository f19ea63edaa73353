"""Released programs and their deploy files name pages of the manual, so these pages must stay."""

import ast
import re
import subprocess

import pytest

from tests.manual.pages import PAGES, ROOT, anchors, prose
from tests.upgrade.released import RELEASES

pytestmark = [pytest.mark.scan, pytest.mark.slow]

SOURCE = ("quorate", "cluster", "gateway", "node", "chaos", "clients/typescript/src")
DEPLOY = ("deploy", "docker-compose.yml")
PATH = re.compile(r"docs/[\w/-]+\.md(?:#[\w-]+)?")

# These moved in 0.3.0. Only comments in `deploy/` named them, so the upgrade notes replace stubs.
MOVED = {
    "docs/access.md",
    "docs/alerts.md",
    "docs/configuration.md",
    "docs/deploy.md",
    "docs/kubernetes.md",
}


def git(*arguments):
    command = ["git", "-C", str(ROOT), *arguments]
    return subprocess.run(command, capture_output=True, encoding="utf-8", check=True).stdout


def messages(source):
    """The strings of a module. Docstrings count only below a decorator, as in a command's help."""
    nodes = list(ast.walk(ast.parse(source)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    for node in nodes:
        if isinstance(node, ast.Constant) and node not in docstrings:
            yield str(node.value)
        elif getattr(node, "decorator_list", None):
            yield ast.get_docstring(node) or ""


def named_paths(commit):
    found = git("grep", "-IlF", "docs/", commit, "--", *SOURCE, *DEPLOY, ":!*.md")
    for file in found.splitlines():
        text = git("show", file)
        yield from PATH.findall("\n".join(messages(text)) if file.endswith(".py") else text)


def exists(path):
    page, _, anchor = path.partition("#")
    return page in PAGES and (not anchor or anchor in anchors(page))


@pytest.mark.parametrize("version", RELEASES)
def test_the_pages_and_headings_that_a_release_names_still_exist(version):
    commit = RELEASES[version].commit
    try:
        git("cat-file", "-e", commit)
    except (FileNotFoundError, subprocess.CalledProcessError):
        pytest.skip(f"the history of {version} is not available")

    named = set(named_paths(commit))

    assert named or version == "0.1.0"  # The first release named no page.
    assert sorted(path for path in named - MOVED if not exists(path)) == []


def test_the_upgrade_notes_lead_to_the_pages_that_have_moved():
    notes = prose("docs/reference/upgrade-notes.md")

    assert {path for path in MOVED if f"[{path}](" in notes} == MOVED
