"""An encrypted marker goes through real processes, and is in nothing that they write."""

import asyncio
import json
from pathlib import Path

import pytest
from sqlalchemy import MetaData, create_engine
from sqlalchemy.orm import Session

from quorate import BlockingClient, Client, RequestRefused
from quorate.client.outbox.relays import stop_relays
from quorate.sqlalchemy import Outbox
from tests.encryption import bank
from tests.encryption.judge import MARKER, VARIABLE, shows
from tests.test_sentry import SETUP
from tests.waiting import until

pytestmark = pytest.mark.long


CLEAR = "Clear5Name8Ada3Q"  # The search must find this one.
ADA = bank.Customer(CLEAR, MARKER)
BANK = bank.__name__
TRACING = """
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import ConsoleSpanExporter, SimpleSpanProcessor
from tests.encryption.bank import mirror

provider = TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(ConsoleSpanExporter(out=open("spans", "a"))))
trace.set_tracer_provider(provider)
"""


async def test_the_marker_is_nowhere(start_cluster, command_line, tmp_path, use_keys, monkeypatch):
    key, root = command_line.run("encryption-key").stdout, str(Path(__file__).parents[2])
    (tmp_path / "observed.py").write_text(SETUP + TRACING)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", root)
    use_keys(key)
    cluster = await start_cluster(nodes=1, workers=1, modules=("observed", BANK), keep_logs=True)
    command_line.environment |= {VARIABLE: key, "QUORATE_URL": cluster.urls[0], "PYTHONPATH": root}

    async with Client(cluster.urls) as client:
        large = MARKER * 70_000
        assert await (await client.submit(bank.mirror, large)) == large
        seen = await asyncio.to_thread(use_everything, cluster.urls, command_line)
        await client.backup(tmp_path / "backup")
    await cluster.stop()

    files = read_all(tmp_path)
    assert not shows(seen)
    assert [path for path, content in files.items() if shows(content)] == []
    assert shows(seen, CLEAR)
    assert "trying ***" in str(seen)
    assert "replied with***" in str(seen)
    assert all(shows(files[name], CLEAR) for name in ("backup", "export.json"))
    assert all(b"declined '***'" in files[name] for name in ("events", "spans"))
    assert any(b"trying ***" in each for path, each in files.items() if "worker" in path)
    assert any(shows(each, CLEAR) for path, each in files.items() if "node" in path)


def read_all(root):
    return {str(p.relative_to(root)): p.read_bytes() for p in root.rglob("*") if p.is_file()}


def use_everything(urls, command_line):
    seen = []

    def run(*arguments, given=""):
        done = command_line.run(*arguments, given=given)
        assert done.returncode == 0, done.stdout + done.stderr
        seen.append(done.stdout + done.stderr)
        return done.stdout

    with BlockingClient(urls) as client:
        client.submit_many([each.submission(MARKER) for each in bank.FAILING])
        assert client.submit(bank.in_process, ADA).result(timeout=60) == ADA
        first = client.submit(bank.mirror.using(notify=bank.notified), MARKER)
        assert client.submit(bank.dependant.using(depends_on=[first])).result(timeout=60) == MARKER
        run("apply", BANK)
        scheduled = client.schedule("mirror")["task"]
        run("apply", BANK)
        assert client.schedule("mirror")["task"] == scheduled
        client.run_schedule("mirror")
        run("submit", "mirror", json.dumps(MARKER), "--app", BANK, "--wait")
        run("submit", "mirror", "--batch", "-", "--app", BANK, given=f"iban\n{MARKER}\n")

        flow = client.submit(bank.transfer, ADA)
        until(lambda: [each["status"] for each in flow.steps()].count("completed") == 3)
        run("check", BANK)
        flow.signal(bank.approval, MARKER)
        assert flow.result(timeout=60) == [MARKER] * 4
        run("task", flow.id, "--export", "export.json")
        run("replay", "export.json", BANK, "--dry-run")
        seen.append(through_outbox(client))
        for handler in (bank.chat, bank.chat_in_process):
            chat_with(client.submit(handler), run)
        with pytest.raises(RequestRefused, match=r"customer\.iban is not encrypted") as refused:
            client.submit("strict", {"name": "Ada", "iban": MARKER})
        seen.append(refused.value)

        for each in list(client.tasks()):
            ended = client.handle(each["id"]).ended(timeout=60)
            assert (ended["status"] == "failed") == ended["type"].startswith("fail_")
            seen += [ended, client.steps(each["id"]), client.task_events(each["id"])]
            seen += [client.call(name, {"id": each["id"]}) for name in ("task_logs", "task_output")]
        assert [each["result"] for each in client.tasks(type="notified")] == [len(MARKER)]
    return [*seen, scheduled]


def chat_with(chat, run):
    chat.signal(bank.said, f"{MARKER} 1")
    until(lambda: chat.task()["checkpoint"] == bank.Conversation(1, [f"{MARKER} 1"]))
    until(lambda: chat.status() == "blocked")
    run("check", BANK)
    run("task", chat.id)
    run("task", chat.id, "--export", f"{chat.id}.json")
    run("replay", f"{chat.id}.json", BANK, "--dry-run")
    chat.signal(bank.said, f"{MARKER} 2")
    assert chat.result(timeout=60) == [f"{MARKER} 1", f"{MARKER} 2"]
    turns = [f"{who}: {MARKER} {turn}" for turn in (1, 2) for who in ("child", "step")]
    assert list(chat.output()) == [*turns, "bye"]
    run("output", chat.id)


def through_outbox(client):
    engine, tables = create_engine("sqlite:///outbox.db"), MetaData()
    outbox = Outbox(engine, tables, client=client)
    tables.create_all(engine)
    with Session(engine) as session, session.begin():
        task_id = outbox.add(session, bank.in_process.submission(ADA))
        (row,) = session.execute(tables.tables["quorate_outbox"].select())
    outbox.deliver(task_id)
    stop_relays()
    engine.dispose()
    assert shows(row.submission, CLEAR)
    return row.submission
