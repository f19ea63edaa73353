"""A setting is obeyed, or named."""

from __future__ import annotations

import re
import sys
from pathlib import Path

import click
import fastapi
import pytest

from quorate import BlockingClient, task
from quorate.base.errors import ConfigurationError
from quorate.cli.commands.options import DIRECTORY
from quorate.cli.commands.variables import KNOWN, warn_of_misspelt
from quorate.client.credentials import Credentials
from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.node.backup_storage import places
from quorate.testing.cluster import MemoryCluster
from tests.conditions import only_if
from tests.worker.loading.programs import write_program

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[3]
HANDLER = "\n@schedule('@yearly')\n@task('work', queue='late')\ndef work(): return 1\n"
CHOICES = {
    "configure": "import quorate\nquorate.configure({url!r})",
    "variable": "import os\nos.environ['QUORATE_URL'] = {url!r}",
}


@pytest.fixture
def other():
    with MemoryCluster() as cluster:
        yield cluster


def schedules(cluster):
    with BlockingClient(cluster.url) as client:
        return [each["name"] for each in client.schedules()]


@pytest.mark.parametrize(
    ("choice", "command"),
    [
        ("configure", "worker --burst"),
        ("variable", "apply"),
        pytest.param("variable", "worker --burst", marks=pytest.mark.long),
        pytest.param("configure", "apply", marks=pytest.mark.long),
    ],
)
def test_a_command_uses_the_cluster_that_its_module_chooses(
    quorate_cluster, other, command_line, tmp_path, choice, command
):
    write_program(tmp_path, {"shop.py": CHOICES[choice].format(url=other.url) + HANDLER})

    done = command_line.run(*command.split(), "shop", QUORATE_URL=quorate_cluster.url)

    assert (schedules(quorate_cluster), schedules(other)) == ([], ["work"]), done.stderr
    assert command == "apply" or f"serving {other.url}" in done.stderr


def test_a_flag_wins_and_what_cannot_be_obeyed_is_named(
    quorate_cluster, other, command_line, tmp_path
):
    variables = {"QUORATE_WORKER_PROCESSES": "2", "QUORATE_SLOTS": "7", "QUORATE_TAG": "a"}
    late = f"\nimport os\nos.environ.update({variables})"
    write_program(
        tmp_path, {"shop.py": CHOICES["configure"].format(url=other.url) + late + HANDLER}
    )

    log = command_line.run("worker", "shop", "--burst", "--url", quorate_cluster.url).stderr

    assert (schedules(quorate_cluster), schedules(other)) == (["work"], [])
    assert "--url names another cluster" in log
    assert "QUORATE_WORKER_PROCESSES is read before the import: use --workers" in log
    assert "with 7 slots" in log
    assert "Did you mean QUORATE_TAGS?" in log


@pytest.mark.long
def test_a_worker_takes_the_token_of_configure_unless_it_has_its_own(command_line, tmp_path):
    tokens = {role: new_token() for role in ("work", "submit")}
    entries = [token_of(role, digest_of(token), [role], []) for role, token in tokens.items()]
    (tmp_path / "tokens.toml").write_text("\n\n".join(map(format_token, entries)))

    def status(url, role, **variables):
        source = f"import quorate\nquorate.configure({url!r}, token={tokens[role]!r})"
        write_program(tmp_path, {f"{role}.py": source + HANDLER})
        return command_line.run("worker", role, "--burst", QUORATE_URL=url, **variables).returncode

    with MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster:
        assert status(cluster.url, "work") == 0
        assert status(cluster.url, "submit", QUORATE_TOKEN=tokens["work"]) == 0


def test_only_a_variable_that_nearly_matches_is_named(monkeypatch, caplog):
    for name in ("QUEUE", "MODULE", "TOKENS", "SERVICE_HOST", "PORT_5000_TCP", "SERVICE_PORT"):
        monkeypatch.setenv(f"QUORATE_{name}", "a")

    warn_of_misspelt()

    assert caplog.messages == [
        "ignoring QUORATE_MODULE. Did you mean QUORATE_MODULES?",
        "ignoring QUORATE_QUEUE. Did you mean QUORATE_QUEUES?",
    ]


@pytest.mark.scan
def test_each_variable_of_the_source_is_known():
    files = [
        p for part in ("cluster", "gateway", "node", "quorate") for p in (ROOT / part).rglob("*.py")
    ]
    names = {name for p in files for name in re.findall(r'"QUORATE_(\w+)"', p.read_text())}

    assert names == set(KNOWN)


def test_a_node_says_that_it_obeys_a_variable_without_the_prefix(caplog):
    SubmitDefaults.from_environment({"MAX_RETRIES": "0", "INITIAL_RETRY_DELAY": "5"})

    assert caplog.messages == ["MAX_RETRIES=0 in the environment changes the retries of all tasks"]


@pytest.fixture(params=["data", "backups", "token"])
def read_path(request, monkeypatch, tmp_path):
    (tmp_path / "home").mkdir()
    (tmp_path / "home" / "token").write_text("a")
    for name in ("HOME", "USERPROFILE"):
        monkeypatch.setenv(name, str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)
    return {
        "data": lambda text: DIRECTORY.convert(text, None, None),
        "backups": places.parse,
        "token": lambda text: Path(Credentials.given(token_file=f"{text}/token").token_file).parent,
    }[request.param]


def test_a_path_expands_the_home_folder(read_path, tmp_path):
    assert read_path("~") == tmp_path / "home"


@pytest.mark.parametrize(("text", "error"), [('"/backups"', "has quotes"), ("~", "exists: move")])
def test_quotes_and_a_folder_named_like_the_home_are_refused(read_path, tmp_path, text, error):
    (tmp_path / "~" / "token").mkdir(parents=True)

    with pytest.raises((ConfigurationError, click.BadParameter), match=error):
        read_path(text)


def test_a_dependency_of_fastapi_is_refused():

    with pytest.raises(TypeError, match=r"does not resolve db=Depends.*@resource"):
        task("work")(lambda db=fastapi.Depends(dict): db)  # noqa: B008


@pytest.mark.long
@only_if(sys.version_info >= (3, 15))  # It has lazy imports.
def test_a_lazily_imported_resource_is_opened(quorate_cluster, command_line, tmp_path):
    tasks = (
        "lazy from database import pool\nlazy import this\nimport sys\n@task('work')\n"
        "def work(context): return [context.get(pool), 'this' in sys.modules]"
    )
    pool = "from quorate import resource\n@resource\ndef pool():\n yield 7"
    write_program(tmp_path, {"shop.py": tasks, "database.py": pool})

    with BlockingClient(quorate_cluster.url) as client:
        handle = client.submit("work", {}, max_attempts=1)
        command_line.run("worker", "shop", "--burst", "--url", quorate_cluster.url)

        assert handle.result(timeout=5) == [7, False]


def test_the_problem_of_an_unserved_type_names_the_served_one(quorate_cluster):
    quorate_cluster.serve(task("app.tasks.work")(lambda: None))

    with BlockingClient(quorate_cluster.url) as client:
        client.submit("backend.app.tasks.work")
        (problem,) = client.problems()["problems"]

    assert problem["subject"].endswith("; a worker serves app.tasks.work")
