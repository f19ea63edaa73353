"""What a program finds in `quorate`: the names, the version, and the help."""

from __future__ import annotations

import ast
import dataclasses
import inspect
import pydoc
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

import quorate
from quorate import Context, Worker, WorkerSettings, exports
from quorate.conversion.hints import syntax_of

ROOT = Path(__file__).resolve().parent.parent


def public(value):
    return {name for name in dir(value) if not name.startswith("_")}


def help_of(value):
    return pydoc.render_doc(value, renderer=pydoc.plaintext)


def test_type_checkers_see_the_names_of_the_table():
    tree = syntax_of(inspect.getsource(quorate))
    (for_checkers,) = (each.body for each in tree.body if isinstance(each, ast.If))

    imported = {
        alias.asname: each.module.removeprefix("quorate.")
        for each in for_checkers
        if isinstance(each, ast.ImportFrom)
        for alias in each.names
    }

    assert imported == {**exports.HOMES, "types": "quorate"}


def test_completion_offers_the_names_of_the_table_and_each_exists():
    offered = {getattr(quorate, name).__name__ for name in public(quorate)}

    # `Encrypted` is an alias of `Annotated`.
    assert offered == {*exports.HOMES, "quorate.types", "Annotated"} - {"Encrypted"}


def test_completion_offers_only_members_that_exist():
    values = [getattr(quorate, name) for name in public(quorate)]

    assert [
        (each, name) for each in values for name in public(each) if not hasattr(each, name)
    ] == []


def test_import_star_replaces_no_common_name():
    names = {}

    exec("from quorate import *", names)  # noqa: S102

    assert names.keys() - {"__builtins__"} == set(quorate.__all__)
    assert not names.keys() & {"Queue", "resource", "middleware", "Entry"}


def test_an_unknown_name_is_missed_as_usual():
    with pytest.raises(AttributeError, match="'quorate' has no attribute 'Klient'"):
        _ = quorate.Klient


def test_the_version_is_that_of_the_project():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]

    assert quorate.__version__ == project["version"]


def test_a_worker_shows_only_what_a_program_may_use():
    worker = Worker([], WorkerSettings(urls="http://127.0.0.1:1"))

    assert public(worker) == {"joined", "run", "run_until_signal", "stop", "wants_restart"}
    assert not re.search(r"Session|_Runner|\bon_", help_of(Worker))


def test_the_help_of_a_context_describes_each_field_and_hides_the_workers():
    fields = {each.name for each in dataclasses.fields(Context)} & public(Context)

    assert fields <= set(re.findall(r"\w+", Context.__doc__))
    shown = help_of(Context).partition("Data and other attributes")[0]  # Those of any dataclass.
    assert not re.search(r"_source|_workflow", shown)


@pytest.mark.slow
def test_what_a_module_of_handlers_imports_loads_neither_a_node_nor_the_worker():
    names = ", ".join(sorted(exports.HOMES.keys() - {"Worker", "WorkerSettings"}))
    program = (
        f"import sys, quorate; from quorate import {names};"
        " schedule('@daily'); quorate.types.Task; print(*sys.modules)"
    )

    loaded = subprocess.check_output([sys.executable, "-c", program], text=True, timeout=60)

    assert "quorate.worker.schedules" in loaded
    assert not re.findall(
        r"quorate\.(cluster|gateway\.server|worker\.(?:loading|session|runs|processes))",
        loaded,
    )
