"""The pages on Celery run with a real cluster, and with Celery's own worker."""

import re
import shlex
import subprocess

import pytest

from tests.manual.pages import block

BROKER = "docs/integrations/celery.md"
MIGRATION = "docs/integrations/from-celery.md"


@pytest.mark.slow
def test_the_chain_and_the_chord(run, capsys):
    page = run(MIGRATION, without=["# Celery"])

    assert page.resize.submit("a.png", 200).result() == "a.png is 200 pixels wide"
    assert capsys.readouterr().out == block(MIGRATION, "words", "text")


@pytest.mark.integration
def test_celery_runs_the_tasks_of_the_shop(quorate_cluster, command_line, tmp_path):
    from tests.celery.conftest import WAIT, Site  # noqa: PLC0415 - Celery takes long to import.

    settings = block(BROKER, "# celeryconfig.py") + block(BROKER, "socket_timeout")
    address = quorate_cluster.url.removeprefix("http://")
    (tmp_path / "celeryconfig.py").write_text(re.sub(r"node\d:5000", address, settings))
    (tmp_path / "shop.py").write_text(block(BROKER, "# shop.py") + block(BROKER, "def sync"))
    calls = f"from shop import sync\n{block(BROKER, 'apply_async')}{block(BROKER, 'add.delay')}"
    _, *limit = shlex.split(block(BROKER, "limits set", "sh"))
    command_line.run(*limit, QUORATE_URL=quorate_cluster.url).check_returncode()

    with Site([quorate_cluster.url], tmp_path) as site:
        site.start("worker", app="shop")
        printed, _ = site.python("-c", calls, stdout=subprocess.PIPE, text=True).communicate()
        (sync,) = site.client.tasks(type="shop.sync")
        sync = site.client.task(sync["id"], wait=WAIT)

    assert printed == block(BROKER, "5", "text")
    assert (sync["status"], sync["key"], sync["limits"]) == ("completed", "customer-7", {"crm": 1})
