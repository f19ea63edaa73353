"""The examples of the store's guide, when they crash, run twice or come late."""

import linecache
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorate import BlockingClient
from quorate.client.read_only import checking
from tests.manual.pages import block

PAGE = "docs/guide/store.md"


@pytest.fixture
def client(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as client:
        yield client


@pytest.fixture
def example(client, monkeypatch):
    """Run a block of the page, and return its names. A crash test can read its source."""

    def run(part, **given):
        text, path = block(PAGE, part), "store_page.py"
        monkeypatch.setitem(linecache.cache, path, (0, None, text.splitlines(keepends=True), path))
        names = {"__name__": "page", "client": client, "cursors": client.bucket("cursors"), **given}
        exec(compile(text, path, "exec"), names)  # noqa: S102 - Our own manual.
        return names

    return run


@pytest.mark.long
@pytest.mark.quorate_crashes
def test_the_export_is_written_wherever_its_worker_dies(quorate_cluster, example, client):
    tokens = []

    def write_export(token):
        tokens.append(token)

    export = example("client.lock", write_export=write_export)["export_orders"]
    quorate_cluster.serve(export)

    export.submit()
    quorate_cluster.run_until_idle()

    assert tokens
    assert tokens == sorted(set(tokens))
    assert client.buckets() == []


def test_a_late_run_does_not_move_the_cursor_back(example, client):
    example("def advance")["advance"](1200)

    example("def advance")

    assert client.bucket("cursors").get("orders").value == {"after": 1200}


def test_a_repeated_part_does_not_finish_the_import_twice(example, client):
    for part in (0, 1, 2, 4, 5, 6, 7, 8, 9):
        client.bucket("import-17").put(f"part-{part}", True)

    example("import-17")
    example("import-17")

    assert len(list(client.tasks())) == 1


def test_the_watch_waits_for_a_missing_key(example):
    with ThreadPoolExecutor(1) as thread, BlockingClient() as other:

        def put_once_it_waits(name, body):
            if name == "read_keys" and body["keys"] == {"orders": 0}:
                thread.submit(other.bucket("cursors").put, "orders", {"after": 1100})

        with checking(put_once_it_waits):
            assert example("cursors.watch")["entry"].value == {"after": 1100}
