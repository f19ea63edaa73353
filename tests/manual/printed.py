"""Imports the examples of a page from a file, so that a crash test has a point at each statement.

Each line keeps its number, so the point `page/retries.py:57` is line 57 of `retries.md`.
"""

import ast
import sys
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path

import pytest

from quorate.conversion.hints import syntax_of
from tests.manual.pages import FENCED, ROOT, block


@pytest.fixture
def printed(tmp_path, monkeypatch):
    """Import the blocks of *page* that contain *parts*. *given* has the names that they assume."""

    def load(page, *parts, **given):
        file = tmp_path / "page" / f"{Path(page).stem}.py"
        return imported(source_of(page, *parts), file, monkeypatch, **given)

    return load


def imported(source, file, monkeypatch, **given):
    """The module `page`. Points are named after *file* and its folder, so neither may vary."""
    file.parent.mkdir(exist_ok=True)
    file.write_text(source)
    spec = spec_from_file_location("page", file)
    module = module_from_spec(spec)
    monkeypatch.setitem(sys.modules, "page", module)
    vars(module).update(given)
    spec.loader.exec_module(module)
    return module


def source_of(page, *parts):
    """The definitions in the blocks with *parts*, and the page's imports of Quorate's names."""
    text, chosen = (ROOT / page).read_text(), [block(page, part) for part in parts]
    lines, kept = text.splitlines(), set()
    for found in FENCED.finditer(text):
        before = text.count("\n", 0, found.start(2))
        for statement in syntax_of(found[2]).body if found[1] == "python" else ():
            is_ours = isinstance(statement, ast.ImportFrom) and statement.module == "quorate"
            if is_ours or (found[2] in chosen and _is_definition(statement)):
                first, *_ = [*getattr(statement, "decorator_list", ()), statement]
                kept.update(range(before + first.lineno - 1, before + statement.end_lineno))
    return "".join(f"{line}\n" if number in kept else "\n" for number, line in enumerate(lines))


def _is_definition(statement):
    if isinstance(statement, ast.Assign):
        return ".submit" not in ast.unparse(statement)
    kinds = ast.Import | ast.ImportFrom | ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef
    return isinstance(statement, kinds)
