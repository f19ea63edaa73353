"""Loads edited versions of `shop.py`, and checks them as `quorate check` does."""

import sys
from pathlib import Path
from types import ModuleType

from quorate.cli.checking.findings import LEVELS
from quorate.cli.checking.local_run import Program
from quorate.cli.checking.survey import Survey
from quorate.client.read_only import read_only
from quorate.worker.loading.handlers import handlers_in

SOURCE = Path(__file__).with_name("shop.py").read_text()


def edited(*edits):
    """The source after each pair of an old and a new text."""
    source = SOURCE
    for old, new in zip(edits[::2], edits[1::2], strict=True):
        assert old in source
        source = source.replace(old, new)
    return source


def loaded(source, monkeypatch):
    module = ModuleType("shop")
    monkeypatch.setitem(sys.modules, "shop", module)
    exec(compile(source, "shop.py", "exec"), vars(module))  # noqa: S102
    return module


async def checked(client, module, **scope):
    modules = {module.__name__: list(vars(module).values())}
    survey = Survey(client, Program(handlers_in([module])), modules=modules, **scope)
    with read_only("this is a check"):
        await survey.run()
    return survey


def all_but_notes(survey):
    return [each for each in survey.findings.groups() if LEVELS[each.kind] != "note"]
