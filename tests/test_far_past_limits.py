"""Input far past a limit is refused with that limit, under a cap on memory."""

import itertools
import subprocess
import sys
import zlib
from typing import Annotated

import pytest
from pydantic import BaseModel, Field, PlainSerializer, PlainValidator

from quorate import BlockingClient, InvalidRequest, Submission, task
from quorate.conversion.sizes import check_size

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="other systems ignore the cap")

CAP = """
import resource
def cap():
    pages = int(open("/proc/self/statm").read().split()[0])
    limit = pages * resource.getpagesize() + 400_000_000
    resource.setrlimit(resource.RLIMIT_AS, (limit, limit))
"""
PROGRAM = f"""{CAP}
import asyncio, dataclasses, sys, time
import numpy, pydantic
from quorate import *

@dataclasses.dataclass
class Row:
    id: int
    name: str

class Table(pydantic.BaseModel):
    rows: list[Row]

@task("typed")
def typed(rows: list[Row]): ...
@task("loose")
def loose(rows: list[dict]): ...
@task("model")
def model(table: Table): ...
@task("blob")
def blob(): return BLOB
@task("rows")
def rows() -> list[Row]: return RECORDS
@task("flow", max_attempts=1)
def flow(context): len(context.step("load", lambda: ROWS).result())
@task("progress")
def progress(context): context.progress(ROWS)
@task("parent", max_attempts=1)
def parent(context): context.step("child", Submission("t", tenant=TEXT)).result()
@task("step", max_attempts=1)
def step(context): context.step(TEXT, int).result()
@task("wait", max_attempts=1)
def wait(context): context.signal(TEXT).result()
@task("emit", max_attempts=1)
def emit(context): context.emit(TEXT)
@task("error", max_attempts=1)
def error(): raise ValueError(TEXT)

TEXT = "x" * 500_000_000
ACCENTS = "é" * 500_000_000
IDS = ["01890a5d-ac96-774b-bcce-b302099a8057"] * 20_000_000
BLOB = bytes(600_000_000)
ROWS = [{{"id": 1_000_000, "name": "Ann"}}] * 20_000_000
RECORDS = [Row(1_000_000, "Ann")] * 20_000_000
ARRAY = numpy.zeros(60_000_000)
client = BlockingClient(sys.argv[1])
for _ in range(12):  # Later submissions take the direct connection.
    waiting = client.submit("unserved")

async def main():
    settings = WorkerSettings(urls=sys.argv[1], slots=1)
    worker = Worker([blob, rows, flow, progress, parent, step, wait, emit, error], settings)
    running = asyncio.create_task(worker.run())
    await worker.joined()
    await asyncio.to_thread(attempt_all)
    worker.stop()
    await running

def attempt_all():
    cap()
    for call in sys.argv[2:]:
        began = time.process_time()
        try:
            eval(call)
        except Exception as raised:
            print(f"{{time.process_time() - began:.2f}} s:", repr(str(raised)[:300]))

asyncio.run(main())
"""
LARGE, SMALL = "the limit is 67,108,864", "the limit is 1,048,576"
KEY, NAME = "must have 1 to 255 characters", "must be 1 to 128 letters"
CALLS = {
    "client.submit('t', BLOB)": LARGE,
    "client.submit('t', ROWS)": LARGE,
    "client.submit('t', {'a': ARRAY})": LARGE,
    "client.submit(typed, RECORDS)": LARGE,
    "client.submit(loose, ROWS)": LARGE,
    "client.submit(model, Table.model_construct(rows=RECORDS))": LARGE,
    "client.submit_many([Submission('t', BLOB)])": LARGE,
    "client.submit_each('t', [BLOB])": LARGE,
    "Submission('t', ROWS).to_json()": LARGE,
    "client.signal(waiting.id, 's', ROWS)": SMALL,
    "client.bucket('b').put('k', BLOB)": SMALL,
    "client.submit(blob).result()": LARGE,
    "client.submit(rows).result()": LARGE,
    "client.submit(flow).result()": LARGE,
    "client.submit(progress.using(max_attempts=1)).result()": SMALL,
    "client.submit(error).result()": "failed: ValueError: xxx",
    "client.submit('t', {'a': ACCENTS})": LARGE,
    "client.submit('t', key=TEXT)": f"key {KEY}, has 500000000",
    "client.submit('t', key=TEXT[:3_000_000])": f"key {KEY}",
    "client.submit('t', key=ACCENTS)": f"key {KEY}",
    "client.submit(TEXT)": f"type {KEY}",
    "client.submit('t', queue=TEXT)": f"queue {NAME}",
    "client.submit('t', depends_on=IDS)": "depends_on must have 0 to 10000 items",
    "client.submit('t', depends_on=[TEXT])": "depends_on[0] must be a UUID",
    "client.submit('t', requires=IDS)": "requires must have 0 to 32 items",
    "client.submit('t', limits=IDS)": "limits must have at most 8 items",
    "client.submit('t', meta={'a': TEXT})": "meta.a must have 0 to 1024 characters",
    "client.submit_many([Submission('t'), Submission('t', key=TEXT)])": f"tasks[1].key {KEY}",
    "Submission('t', key=TEXT).to_json()": f"key {KEY}",
    "client.send(Submission('t', unique_key=TEXT), 's')": f"task.unique_key {KEY}",
    "client.set_schedule('s', Submission('t', key=TEXT), every=9)": f"task.key {KEY}",
    "client.publish('topic', ROWS)": SMALL,
    "client.publish(TEXT)": f"name {NAME}",
    "client.bucket('b').put(TEXT, 1)": "the limit is 256",
    "client.tasks_page(tenant=TEXT)": "tenant must have 1 to 128 characters",
    "client.submit(parent).result()": "tenant must have 1 to 128 characters",
    "client.submit(step).result()": "must be a text of 1 to 1,000,000 characters",
    "client.submit(wait).result()": "must have 1 to 200 characters",
    "client.submit(emit).result()": SMALL,
}


def quorate(*arguments, **options):
    program = f"{CAP}\ncap()\nimport runpy\nrunpy.run_module('quorate', run_name='__main__')"
    command = [sys.executable, "-c", program, *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, check=False, **options)


@on_linux
@pytest.mark.long
@pytest.mark.timeout(120)
def test_clients_and_workers_name_the_limit_of_a_huge_value(quorate_cluster):
    command = [sys.executable, "-c", PROGRAM, quorate_cluster.url, *CALLS]

    ended = subprocess.run(command, capture_output=True, text=True, check=False)

    assert ended.returncode == 0, ended.stderr
    print(ended.stdout)  # noqa: T201 - With `-rP`, this shows the CPU time of each refusal.
    for (call, limit), line in zip(CALLS.items(), ended.stdout.splitlines(), strict=True):
        assert limit in line, call


@on_linux
@pytest.mark.long
@pytest.mark.parametrize("arguments", [["t", "-"], ["--batch", "-"], ["t", "--batch", "-"]])
def test_the_command_stops_reading_huge_input(quorate_cluster, tmp_path, arguments):
    with (tmp_path / "input").open("w+b") as file:
        file.write(b'{"data": "')
        file.truncate(600_000_000)
        file.seek(0)
        ended = quorate("submit", *arguments, "--url", quorate_cluster.url, stdin=file)

    assert ended.returncode == 1
    assert "has more than 268,435,456 bytes" in ended.stderr
    assert "Traceback" not in ended.stderr


@on_linux
@pytest.mark.long
@pytest.mark.parametrize(
    ("start", "item", "encoding", "what"),
    [("[\n", '{"a": 1},\n', "utf-8", "the array"), ('{"a": "', "Ċ", "utf-16-le", "line 1")],
)
def test_the_command_stops_reading_a_huge_file_of_short_lines(
    quorate_cluster, tmp_path, start, item, encoding, what
):
    piece = (item * 1_000_000).encode(encoding)  # One byte of "Ċ" is that of a line break.
    with (tmp_path / "input").open("wb") as file:
        file.writelines([start.encode(encoding), *[piece] * (500_000_000 // len(piece))])

    ended = quorate("submit", "t", "--batch", file.name, "--url", quorate_cluster.url)

    (tmp_path / "input").unlink()
    assert f"{what} has more than 268,435,456 bytes" in ended.stderr


@on_linux
@pytest.mark.long
def test_a_file_may_have_100_000_columns(quorate_cluster):
    names = [f"c{number}" for number in range(100_000)]
    text = ",".join(names) + "\n" + ",".join("1" * len(names))

    ended = quorate("submit", "t", "--batch", "-", "--url", quorate_cluster.url, input=text)

    with BlockingClient(quorate_cluster.url) as client:
        assert client.data(ended.stdout.strip()) == dict.fromkeys(names, "1")


@on_linux
@pytest.mark.long
def test_the_check_of_a_worker_counts_its_types(tmp_path):
    handlers = (f"@task('t{number}')\ndef t{number}(): pass\n" for number in range(1_001))
    (tmp_path / "many.py").write_text("from quorate import task\n" + "".join(handlers))

    ended = quorate("worker", "many", "--check", cwd=tmp_path)

    assert ended.returncode != 0
    assert "the worker has 1,001 task types, the limit is 1,000" in ended.stderr


@pytest.mark.slow
def test_submit_many_stops_reading_after_the_limit(quorate_cluster):
    numbers = itertools.count()

    with (
        BlockingClient(quorate_cluster.url) as client,
        pytest.raises(InvalidRequest, match="at most 1,000 items"),
    ):
        client.submit_many(Submission("t", number) for number in numbers)

    assert next(numbers) == 1_001


@pytest.mark.slow
def test_what_is_not_sent_does_not_count():
    class Report(BaseModel):
        cache: bytes = Field(exclude=True)

    packed = Annotated[
        bytes,
        PlainValidator(lambda value: value if len(value) > 1 << 20 else zlib.decompress(value)),
        PlainSerializer(lambda value: zlib.compress(value, 1)),
    ]

    class Archive(BaseModel):
        content: packed

    @task("store")
    def store(archive: Archive): ...

    huge = bytes(90 << 20)

    check_size(Report(cache=huge))
    assert len(store.submission(Archive(content=huge)).data["content"]) < 1 << 20


@pytest.mark.slow
def test_an_endless_group_of_steps_is_refused(quorate_cluster):
    @task("endless")
    def endless(context):
        context.all(context.step("item", int, number) for number in itertools.count()).result()

    quorate_cluster.serve(endless)

    assert "the limit is 20,000" in endless.submit().ended(60)["error"]
