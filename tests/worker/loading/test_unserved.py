"""A worker names the handlers that it does not serve, and says how to serve them."""

from __future__ import annotations

import pytest

from tests.worker.loading.programs import write_program

pytestmark = pytest.mark.slow

EMAILS = "@schedule('@yearly')\n@task(queue='mail')\ndef send(): pass"
STATIC = "class Jobs:\n @staticmethod\n @task\n def run(): pass"


@pytest.fixture
def run(command_line, tmp_path):
    """Run a command on `shop.main` with this source, and return its log."""

    def run(source, command="worker --check", **variables):
        main = f"@task\ndef order(): pass\n{source}"
        write_program(
            tmp_path,
            {"shop/main.py": main, "shop/emails.py": EMAILS, "site-packages/library.py": EMAILS},
        )
        done = command_line.run(*command.split(), "shop.main", **variables)
        assert done.returncode == 0, done.stderr
        return done.stderr

    return run


@pytest.mark.parametrize(
    ("source", "said"),
    [
        ("from . import emails", "emails.send: unless other workers serve them, add shop.emails"),
        ("__import__('shop.emails')", "or name the whole package as 'shop.*'"),
        (STATIC, "add `run = Jobs.run` at the top level of shop.main"),
        ("class Jobs:\n @task\n @staticmethod\n def run(): pass", "add `run = Jobs.run`"),
        ("class Jobs:\n @classmethod\n @task\n def run(cls): pass", "make it a function"),
        ("@(lambda f: lambda: f())\n@task\ndef run(): pass", "write @task above"),
        ("def create():\n @task('run')\n def run(): pass\ncreate()", "serve run: assign"),
        ("def run(): pass\nevery = [task(run)]", "serve shop.main.run: assign"),
        ("@task('other')\ndef order(): pass", "another handler has replaced it"),
        ("urgent = order.using(queue='urgent')", "--queues default,urgent"),
    ],
)
def test_a_declaration_without_an_effect_is_named_with_its_fix(run, source, said):
    log = run(source).rpartition("  @task\n")[2]  # `@task` itself warns of a method before.

    (line,) = log.splitlines()
    assert said in line


@pytest.mark.parametrize(
    ("source", "options"),
    [
        ("from . import emails", "shop.emails"),
        ("from . import emails", "shop.*"),
        ("from . import emails", "--queues default"),
        ("from .emails import send", "--queues default"),
        (f"{STATIC}\nrun = Jobs.run", ""),
        ("import sys\nsys.path.append('site-packages')\nimport library", ""),
    ],
)
def test_a_fixed_or_deliberate_setup_gets_no_warning(run, source, options):
    assert run(source, f"worker --check --log-level warning {options}") == ""


def test_apply_names_the_schedules_that_it_leaves_out(run, quorate_cluster):
    said = run(f"from . import emails\n{STATIC}", "apply", QUORATE_URL=quorate_cluster.url)

    assert "not applying the declarations of shop.emails.send: add shop.emails" in said
    assert "Jobs" not in said


@pytest.mark.parametrize("is_package", [False, True])
def test_types_that_are_named_after_src_cause_a_warning_unless_it_is_a_package(
    command_line, tmp_path, is_package
):
    files = {"src/shop/tasks.py": "@task\ndef order(): pass"}
    write_program(tmp_path, files | ({"src/__init__.py": ""} if is_package else {}))

    done = command_line.run("worker", "--check", "src.shop.tasks")

    assert done.returncode == 0
    assert ("submits shop.tasks.order: set PYTHONPATH=src" in done.stderr) is not is_package


def test_two_bound_methods_with_one_type_are_told_to_take_names(command_line, tmp_path):
    source = "class Sender:\n def send(self): pass\na, b = task(Sender().send), task(Sender().send)"
    write_program(tmp_path, {"shop.py": source})

    assert 'task("name")(function)' in command_line.run("worker", "--check", "shop").stderr


STUBS = """
@task
def empty(cents: int) -> None: ...
@task
async def described(text: str) -> str:
    "Make a paragraph."
@task
def noop() -> None:
    "Do nothing."
@task
def raising() -> str:
    raise NotImplementedError("see worker.ts")
@task
@(lambda inner: __import__("functools").wraps(inner)(lambda: print("work")))
def declarative(): ...
"""


def test_the_stubs_of_another_language_are_not_served(run):
    log = run(STUBS)

    assert "must serve shop.main.described, shop.main.empty, shop.main.raising: a stub" in log


def test_a_worker_with_only_stubs_does_not_start(command_line, tmp_path):
    write_program(tmp_path, {"stubs.py": "@task\ndef pay(cents: int) -> None: ..."})

    done = command_line.run("worker", "stubs")

    assert (done.returncode, "write `pass`" in done.stderr) == (2, True)


def test_a_module_that_waits_for_a_task_stops_its_worker(command_line, tmp_path, quorate_cluster):
    write_program(tmp_path, {"shop.py": "@task\ndef one(): return 1\none.submit().result()"})

    done = command_line.run("worker", "shop", QUORATE_URL=quorate_cluster.url)

    assert done.returncode != 0
    assert "the import of shop waits for task" in done.stderr
    assert "one.submit().result()" in done.stderr
