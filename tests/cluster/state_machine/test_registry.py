"""A command or query that is not declared completely fails at import."""

import subprocess
import sys
from dataclasses import dataclass
from typing import ClassVar

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.commands import Command, Noted, Tick
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.read_only.event_queries import GetEventSpan
from quorate.cluster.state_machine.registry import UPKEEP, Registry, Traffic
from quorate.cluster.state_machine.scope import Hides, all_queues

COMPLETE = {"code": 1, "since": 1, "traffic": UPKEEP, "scope": all_queues, "describe": all_fields}
IMPORT_ALL = """
import importlib, pathlib
from quorate.cluster.state_machine import commands, machine, queries, registry
folder = pathlib.Path(registry.__file__).parent
for path in folder.rglob("[a-z]*.py"):
    name = ".".join(path.relative_to(folder).with_suffix("").parts)
    importlib.import_module(f"quorate.cluster.state_machine.{name}")
registry.REGISTRY.close(commands.Command, queries.Query)
"""


@dataclass(frozen=True, slots=True)
class Base(Command[Noted]):
    pass


@dataclass(frozen=True, slots=True)
class Greet(Base):
    op: ClassVar[str] = "greet"


def handler(_state, _request):
    return Noted(is_news=False)


@pytest.mark.parametrize("missing", COMPLETE)
def test_a_command_needs_every_decision(missing):
    given = {name: value for name, value in COMPLETE.items() if name != missing}

    with pytest.raises(TypeError, match=missing):
        Registry().handles(Greet, **given)


@pytest.mark.parametrize("given", [{"scope": all_queues}, {"hides": Hides.NOTHING}])
def test_a_query_needs_every_decision(given):
    with pytest.raises(TypeError, match="missing 1 required"):
        Registry().answers(GetEventSpan, **given)


@pytest.mark.parametrize(
    ("command", "changed", "message"),
    [
        (Tick, {"code": 2}, "Tick is declared twice"),
        (Greet, {}, "op code 1 is in use"),
        (Greet, {"code": 2, "traffic": Traffic.READ}, "only queries are reads"),
        (Base, {"code": 2}, "Base has no `op`"),
    ],
)
def test_a_wrong_declaration_is_refused(command, changed, message):
    registry = Registry()
    registry.handles(Tick, **COMPLETE)(handler)

    with pytest.raises(TypeError, match=message):
        registry.handles(command, **COMPLETE | changed)(handler)


def test_a_command_needs_a_handler():
    with pytest.raises(TypeError, match="Greet has no handler"):
        Registry().close(Base)


def test_a_handler_that_the_machine_does_not_import_is_refused():
    registry = Registry()
    registry.close()

    with pytest.raises(TypeError, match="must import the handler of Greet"):
        registry.handles(Greet, **COMPLETE)(handler)


@pytest.mark.slow
def test_the_machine_imports_all_commands_queries_and_handlers():
    subprocess.run([sys.executable, "-c", IMPORT_ALL], check=True)


def test_op_codes_have_no_gaps_and_follow_the_versions():
    declared = sorted((each.code, each.since) for each in COMMANDS.values())
    codes, versions = zip(*declared, strict=True)

    assert list(codes) == list(range(1, len(codes) + 1))
    assert list(versions) == sorted(versions)
    assert versions[-1] <= NEWEST_VERSION
