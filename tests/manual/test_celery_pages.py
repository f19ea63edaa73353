"""The pages on Celery run with a real cluster, and with Celery's own worker."""

import re
import shlex
import subprocess

import pytest

from quorate import BlockingClient
from tests.manual.pages import block
from tests.waiting import until

BROKER = "docs/integrations/celery.md"
MIGRATION = "docs/integrations/from-celery.md"


@pytest.mark.slow
def test_the_chain_and_the_chord(run, capsys):
    run(MIGRATION, without=["def resize"])

    assert capsys.readouterr().out == block(MIGRATION, "words", "text")


@pytest.mark.long
def test_the_migrated_task_is_killed_at_its_time_limit(quorate_cluster, command_line):
    hanging = '    if width == 0:\n        __import__("threading").Event().wait()\n    return'
    source = block(MIGRATION, "# Quorate").replace("    return", hanging)
    (command_line.directory / "shop.py").write_text(source)

    with (
        command_line.running("worker", "shop", "--slots=1", QUORATE_URL=quorate_cluster.url),
        BlockingClient() as client,
    ):
        stuck = client.submit("resize", {"url": "a.png", "width": 0}, timeout=1, max_attempts=1)
        stuck.ended(timeout=60)
        later = client.submit("resize", {"url": "a.png", "width": 200})

        assert later.result(timeout=60) == "a.png is 200 pixels wide"


@pytest.mark.long
def test_celery_runs_the_tasks_of_the_shop(quorate_cluster, command_line, tmp_path):
    from tests.celery.conftest import WAIT, Site  # noqa: PLC0415 - Celery takes long to import.

    settings = block(BROKER, "# celeryconfig.py") + block(BROKER, "socket_timeout")
    address = quorate_cluster.url.removeprefix("http://")
    (tmp_path / "celeryconfig.py").write_text(re.sub(r"node\d:5000", address, settings))
    (tmp_path / "shop.py").write_text(block(BROKER, "# shop.py") + block(BROKER, "def sync"))
    calls = f"from shop import sync\n{block(BROKER, 'customer-7')}{block(BROKER, 'add.delay')}"
    _, *limit = shlex.split(block(BROKER, "limits set", "sh"))
    command_line.run(*limit, QUORATE_URL=quorate_cluster.url).check_returncode()

    with Site([quorate_cluster.url], tmp_path) as site:
        site.start("worker", app="shop")
        printed, _ = site.python("-c", calls, stdout=subprocess.PIPE, text=True).communicate()
        (sync,) = site.client.tasks(type="shop.sync")
        sync = site.client.task(sync["id"], wait=WAIT)

    assert printed == block(BROKER, "5", "text")
    assert (sync["status"], sync["key"], sync["limits"]) == ("completed", "customer-7", {"crm": 1})


SYNC = """
from pathlib import Path
from celery import Celery

app = Celery("shop", broker="URL", backend="URL")

@app.task(bind=True)
def sync(self, number):
    with Path("runs").open("a") as runs:
        runs.write(f"{number} ")
    if number == 1 and not self.request.retries:
        raise self.retry(countdown=0)
    if number == 8 and not Path("mended").exists():
        raise ConnectionError
"""


@pytest.mark.long
def test_a_retry_loses_its_place_and_a_held_failure_keeps_it(quorate_cluster, tmp_path):
    from tests.celery.conftest import WAIT, Site  # noqa: PLC0415 - Celery takes long to import.

    url = quorate_cluster.url.replace("http://", "quorate://")
    (tmp_path / "shop.py").write_text(SYNC.replace("URL", url))
    held = block(BROKER, "key_on_failure")
    keyed = held.replace("customer-8", "customer-1").replace("8,", "number,")
    calls = f"from shop import sync\nfor number in (1, 2): {keyed}{held}{held.replace('8,', '9,')}"

    def runs():
        return (tmp_path / "runs").read_text().split()

    (tmp_path / "runs").touch()
    with Site([quorate_cluster.url], tmp_path) as site:
        assert site.python("-c", calls).wait() == 0
        site.start("worker", "--pool=solo", app="shop")
        (failed,) = until(lambda: list(site.client.tasks(status="failed")))
        (waiting,) = site.client.tasks(key="customer-8", status="pending")
        (tmp_path / "mended").touch()
        site.client.retry(failed["id"])
        site.client.task(waiting["id"], wait=WAIT)
        until(lambda: len(runs()) == 6)

    assert [each for each in runs() if each in "12"] == ["1", "2", "1"]
    assert [each for each in runs() if each in "89"] == ["8", "8", "9"]
