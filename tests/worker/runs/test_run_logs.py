"""What a worker logs, in which form, and what the logging of users' modules may do."""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import math
import os
import re
import sqlite3
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import date
from pathlib import Path

import pytest

from quorate import BlockingClient, Client, TaskFailed, task
from quorate.logs import JsonFormatter, LineFormatter, TerminalFormatter
from tests.worker.working import working

pytestmark = pytest.mark.slow

END_SECONDS = 60
RUN = {"task_id": "a1", "task_type": "pay", "attempt": 2}

PROGRAM = """
import logging
from quorate import task

def work(number):
    logging.getLogger("shop").info("charging", extra={"cents": number})
    return 1 / number

@task("loop")
async def on_loop(number: int):
    return work(number)

@task("thread")
def on_thread(number: int):
    return work(number)

@task("process", process=True)
def in_process(number: int):
    return work(number)
"""


def record_of(message="charged", **attributes):
    fields = {"msg": message, "name": "shop", "levelname": "INFO", "levelno": logging.INFO}
    return logging.makeLogRecord(fields | attributes)


def run_tasks(url, *tasks):
    """Run one task for each pair of type and data, and return the tasks when they have ended."""
    with BlockingClient(url) as client:
        handles = [client.submit(type_, data, max_attempts=1) for type_, data in tasks]
        return [each.ended(timeout=END_SECONDS) for each in handles]


def output_of(worker):
    worker.terminate()
    return worker.communicate(timeout=END_SECONDS)[0]


def test_a_line_ends_with_the_fields_of_its_run():
    line = LineFormatter("worker1").format(record_of(**RUN))

    assert line.endswith(" shop charged task_id=a1 task_type=pay attempt=2")


@pytest.mark.parametrize("formatter", [LineFormatter("worker1"), TerminalFormatter()])
def test_text_has_the_extra_fields_after_the_message(formatter):
    extra = {"request_id": "R9", "city": "New\nYork", "cents": 5, "user": None, "_own": 1}

    line = formatter.format(record_of(**extra))

    assert line.endswith(r' charged request_id=R9 city="New\nYork" cents=5')


def test_json_keeps_what_extra_has_whatever_it_is():
    cycle = []
    cycle.append(cycle)
    extra = {"user": {"born": date(2000, 1, 2)}, "level": 3, "ratio": math.nan, "cycle": cycle}

    row = json.loads(JsonFormatter("worker1").format(record_of(**extra)))

    assert (row["user"], row["ratio"]) == ({"born": "2000-01-02"}, "nan")
    assert (row["level"], row["extra_level"]) == ("info", 3)
    assert row["cycle"].startswith("[[")
    assert "task_id" not in row


def test_a_terminal_gets_real_line_breaks_and_no_control_characters():
    raised = (ValueError, ValueError("\x1b[2J"), None)
    record = record_of("task a1: one\n12:00:00.000 ERROR \x9b", exc_info=raised, **RUN)

    shown = TerminalFormatter().format(record).partition(" ")[2]

    assert shown.splitlines() == [
        "INFO [pay a1 #2] shop: one",
        r"    12:00:00.000 ERROR \u009b",
        r"ValueError: \x1b[2J",
    ]


async def test_records_name_their_run_and_keep_what_the_caller_said(quorate_cluster, caplog):
    @task("pay")
    def pay(context):
        logging.getLogger("shop").warning("asking again", extra={"attempt": 7})
        with ThreadPoolExecutor() as threads:
            threads.submit(context.log.warning, "beside", extra={"cents": 5})

    async with Client(quorate_cluster.url) as client, working(quorate_cluster.url, pay):
        handle = await client.submit(pay)
        await handle.result(timeout=END_SECONDS)

    asking, beside = (each for each in caplog.records if each.name in ("shop", "quorate.task"))
    assert (asking.task_id, asking.task_type, asking.attempt) == (handle.id, "pay", 7)
    assert (beside.task_id, beside.attempt, beside.cents) == (handle.id, 1, 5)


async def test_a_timeout_is_called_one(quorate_cluster, caplog):
    @task("slow", timeout=0.05, max_attempts=1)
    async def slow(_context):
        await asyncio.Event().wait()

    async with Client(quorate_cluster.url) as client, working(quorate_cluster.url, slow):
        handle = await client.submit(slow)
        with pytest.raises(TaskFailed, match=r"timeout, because a run took longer than 0\.05 s"):
            await handle.result(timeout=END_SECONDS)

    assert f"task {handle.id} of type slow timed out after 0.05 s: stopping it" in caplog.messages


async def test_a_log_handler_that_raises_hides_no_failure(quorate_cluster, capsys):
    class Table(logging.Handler):
        def emit(self, _record):
            raise OSError("no table")

    @task("pay", max_attempts=1)
    async def pay(_context):
        error = ValueError("declined")
        raise error from error

    table = Table()
    logging.getLogger("quorate.worker").addHandler(table)
    try:
        async with Client(quorate_cluster.url) as client, working(quorate_cluster.url, pay):
            ended = await (await client.submit(pay)).ended(timeout=END_SECONDS)
    finally:
        logging.getLogger("quorate.worker").removeHandler(table)

    assert ended["error"] == "ValueError: declined"
    assert re.search(
        "raised OSError.'no table'.*\\n.*ValueError: declined", capsys.readouterr().err
    )


@pytest.mark.parametrize(
    ("configuration", "variables", "line"),
    [
        ("logging.basicConfig(format='MINE %(message)s')", {}, "MINE charged"),
        ("logging.basicConfig(format='MINE')", {"QUORATE_LOG": "json"}, r'\{.*"charged"\}'),
        ("logging.basicConfig(level='WARNING'); log.info('no')", {}, r".*Z WARNING .* charged"),
        ("logging.root.addHandler(logging.StreamHandler())", {}, "charged"),
        ("logging.root.addHandler(logging.FileHandler('log'))", {}, r".*Z WARNING .* charged"),
        ("logging.basicConfig(format='%(task_id)s %(message)s')", {}, "None charged"),
    ],
)
def test_the_logging_of_a_module_applies_and_prints_each_line_once(
    command_line, configuration, variables, line
):
    source = f"{PROGRAM}\nlog = logging.getLogger('shop')\n{configuration}\nlog.warning('charged')"
    (command_line.directory / "shop.py").write_text(source)

    done = command_line.run("worker", "shop", "--check", **variables)

    assert re.fullmatch(f"{line}\n", done.stderr)


# Many programs reset their variables, which must not take them from the line about a failure.
RESETTING = """
import request_ids
from quorate import middleware

user = request_ids.ContextVar("user", default=None)
logging.root.handlers[0].addFilter(lambda record: vars(record).update(user=user.get()) or True)

@middleware
def resetting(context):
    token = user.set(7)
    try:
        yield
    finally:
        user.reset(token)
"""


def test_the_manuals_request_id_is_in_all_lines_of_each_kind_of_handler(
    quorate_cluster, command_line
):
    page = (Path(__file__).parents[3] / "docs/guide/resources.md").read_text()
    recipe = re.search(r"## Request ids.*?```python\n(.*?)```", page, re.DOTALL)[1]
    (command_line.directory / "request_ids.py").write_text(recipe)
    (command_line.directory / "shop.py").write_text(PROGRAM + RESETTING)
    url = quorate_cluster.url

    with (
        command_line.running("worker", "shop", "--url", url, "--keep-logs") as worker,
        BlockingClient(url) as client,
    ):
        types = ("loop", "thread", "process")
        handles = [
            client.submit(each, 0, max_attempts=1, meta={"request_id": each}) for each in types
        ]
        ended = [each.ended(timeout=END_SECONDS) for each in handles]
        kept = [client.call("task_logs", {"id": each.id})["lines"] for each in handles]
        lines = output_of(worker).splitlines()

    for each, (line,) in zip(ended, kept, strict=True):
        fields = f"request_id={each['type']} user=7"
        charging, failed = (line for line in lines if f"task_id={each['id']}" in line)
        assert f" charging cents=0 {fields} " in charging
        assert f" failed in attempt 1 {fields} " in failed
        assert line["message"] == f"charging cents=0 {fields}"


# Django refuses to use its database on an event loop.
TABLE = """
import django
from django.conf import settings
from django.db import connection

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}})
django.setup()

class Table(logging.Handler):
    def emit(self, record):
        with connection.cursor() as cursor:
            cursor.execute("create table if not exists errors (task_id)")
            cursor.execute("insert into errors values (%s)", [record.task_id])

logging.root.addHandler(Table(logging.ERROR))
"""


def test_json_lines_and_log_handlers_know_the_task_of_each_kind_of_handler(
    quorate_cluster, command_line
):
    (command_line.directory / "shop.py").write_text(PROGRAM + TABLE)
    url = quorate_cluster.url

    with command_line.running("worker", "shop", "--url", url, QUORATE_LOG="json") as worker:
        ended = run_tasks(url, ("loop", 0), ("thread", 0), ("process", 0))
        lines = output_of(worker).splitlines()

    assert [line for line in lines if not line.startswith("{")] == []
    rows = [json.loads(line) for line in lines]
    for each in ended:
        charging, failed = (row for row in rows if row.get("task_id") == each["id"])
        assert (charging["task_type"], charging["attempt"]) == (each["type"], 1)
        assert (charging["logger"], charging["cents"]) == ("shop", 0)
        assert failed["traceback"].endswith("ZeroDivisionError: division by zero")
    with contextlib.closing(sqlite3.connect(command_line.directory / "db")) as database:
        stored = [task_id for (task_id,) in database.execute("select task_id from errors")]
    assert sorted(stored) == sorted(each["id"] for each in ended)


def test_a_terminal_shows_each_task_that_ends_and_tracebacks_as_python_does(
    quorate_cluster, command_line
):
    (command_line.directory / "shop.py").write_text(PROGRAM)
    screen, terminal = os.openpty()
    command = command_line.command("worker", "shop", "--url", quorate_cluster.url)
    chunks = []

    def read():
        with contextlib.suppress(OSError), os.fdopen(screen, "rb", buffering=0) as file:
            chunks.extend(iter(lambda: file.read(4096), b""))

    reader = threading.Thread(target=read)
    reader.start()
    with subprocess.Popen(
        command, cwd=command_line.directory, env=command_line.environment, stderr=terminal
    ) as worker:
        os.close(terminal)
        try:
            good, bad = run_tasks(quorate_cluster.url, ("loop", 1), ("thread", 0))
        finally:
            worker.terminate()
    reader.join(END_SECONDS)

    shown = b"".join(chunks).decode().replace("\r\n", "\n")
    assert re.search(
        rf"^[\d:.]+ INFO \[loop {good['id']} #1\] completed in .* m?s$", shown, re.MULTILINE
    )
    assert f"[thread {bad['id']} #1] failed in attempt 1\nTraceback (most recent" in shown
    assert "\n    return 1 / number\n" in shown
