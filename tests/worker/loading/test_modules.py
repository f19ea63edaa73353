"""`bakery.*` names all modules of a package, and a module that is not found gets a hint."""

from __future__ import annotations

import sys

import pytest

from quorate import BlockingClient
from quorate.base.errors import ConfigurationError
from quorate.worker.loading.handlers import load_handlers, surroundings_in
from tests.worker.loading.programs import write_program

pytestmark = pytest.mark.slow

BAKERY = {
    "bakery/__init__.py": "@task\ndef ovens(): pass",
    "bakery/api.py": "from . import bread\nurgent = bread.bake.using(queue='urgent')",
    "bakery/bread.py": "@schedule('@yearly')\n@task\ndef bake(): pass",
    "bakery/ovens.py": "@resource\ndef oven(): yield",
    "bakery/no_init/cakes.py": "@task(process=True)\ndef ice(): return 'iced'",
    **dict.fromkeys(
        ("bakery/__main__.py", "bakery/tests/a.py", "bakery/test_a.py", "bakery/migrations/env.py"),
        "raise AssertionError",
    ),
}


@pytest.fixture(autouse=True)
def _bakery(tmp_path, monkeypatch):
    write_program(tmp_path, BAKERY)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.chdir(tmp_path)
    yield
    for name in [each for each in sys.modules if each.startswith("bakery")]:
        del sys.modules[name]


def test_a_pattern_has_the_handlers_and_resources_of_all_modules():
    assert list(load_handlers(["bakery.*"])) == [
        "bakery.ovens",
        "bakery.bread.bake",
        "bakery.no_init.cakes.ice",
    ]
    assert len(surroundings_in(["bakery.*"]).resources) == 1


def test_a_copy_in_an_earlier_module_does_not_set_the_options_of_its_type():
    assert load_handlers(["bakery.*"])["bakery.bread.bake"].options == {}


@pytest.mark.parametrize("source", ["1 / 0", "raise SystemExit"])
def test_a_module_that_cannot_be_imported_is_not_skipped(tmp_path, source):
    write_program(tmp_path, {"bakery/script.py": source})

    with pytest.raises((ZeroDivisionError, ConfigurationError), match=r"'bakery\.\*' includes"):
        load_handlers(["bakery.*"])


@pytest.mark.parametrize(
    ("name", "hint"),
    [
        ("mill.tasks", "PYTHONPATH=src"),
        ("mill.*", "PYTHONPATH=src"),
        ("bakery_script", "PYTHONPATH=src"),
        ("bakery.db", "with the quotes"),
        ("bakery.*.tasks", "with the quotes"),
        ("bakery.no_init", r"write 'bakery.no_init.\*'"),
    ],
)
def test_a_wrong_name_gets_a_hint(tmp_path, name, hint):
    write_program(
        tmp_path, {"src/mill/tasks.py": "", "bakery.db": "", "bakery_script.py": "import mill"}
    )

    with pytest.raises((ConfigurationError, ModuleNotFoundError), match=hint):
        load_handlers([name])


def test_a_test_serves_a_pattern_also_in_processes(quorate_cluster):
    quorate_cluster.serve("bakery.*")

    with BlockingClient() as client:
        assert client.submit("bakery.no_init.cakes.ice").result(60) == "iced"


@pytest.mark.parametrize(
    "command",
    [
        "worker --check",
        "apply",
        "check --with-resources",
        "codegen --output a.ts",
        "submit bakery.bread.bake --app",
    ],
)
def test_each_command_takes_a_pattern(quorate_cluster, command_line, command):
    done = command_line.run(*command.split(), "bakery.*", QUORATE_URL=quorate_cluster.url)

    assert done.returncode == 0, done.stderr
