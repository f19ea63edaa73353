"""`quorate node` and `quorate up`, and the quickstart."""

import contextlib
import itertools
import re
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from console import Console, free_port, have_ended, run, until

from quorate import BlockingClient, QuorateError


class Node:
    def __init__(self, data):
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.line = (
            f"quorate node --id node1 --cluster node1=127.0.0.1:{free_port()}"
            f' --http 127.0.0.1:{self.port} --data "{data}" --snapshot-bytes 1048576'
        )

    @contextlib.contextmanager
    def running(self):
        with Console(self.line) as console:
            until(lambda: "leads" in console.output and "for development only" in console.output)
            yield console
            assert "Traceback" not in console.output


def submit_until_failure(url, acknowledged):
    with BlockingClient(url, patience_seconds=0) as client, contextlib.suppress(QuorateError):
        for number in itertools.count():
            data = f"{number}\n\r\n\x1a" * (1, 5_000)[number % 2]  # A text file would change these.
            acknowledged[client.submit("kept", data).id] = data


def test_a_node_that_is_killed_under_load_loses_nothing(tmp_path):
    data = tmp_path / "zażółć data"
    acknowledged = {}
    # Each start gets new ports, because Wine may keep the sockets of a busy process that is killed.
    *killed, last = [Node(data) for _ in range(4)]

    for node in killed:
        with ThreadPoolExecutor() as pool, node.running() as console:
            loads = [pool.submit(submit_until_failure, node.url, acknowledged) for _ in range(4)]
            for _ in range(3):
                console.wait_for("snapshot at")
            assert not any(each.done() for each in loads)
            console.kill()

    with last.running() as console, BlockingClient(last.url) as client:
        assert {each: client.task(each)["data"] for each in acknowledged} == acknowledged
        assert len(acknowledged) > 100
        console.press_ctrl_c()
        assert console.status() == 0


def test_a_second_node_refuses_the_directory_and_the_port(tmp_path):
    node = Node(tmp_path / "first")

    with node.running():
        same_directory = run(Node(tmp_path / "first").line, status=1)
        same_port = run(node.line.replace("first", "second"), status=1)

    assert "is in use by another process" in same_directory
    assert "is in use by another program" in same_port


def test_a_node_serves_more_clients_than_select_takes(tmp_path):
    node = Node(tmp_path)

    with node.running(), contextlib.ExitStack() as stack:
        address = ("127.0.0.1", node.port)
        clients = [stack.enter_context(socket.create_connection(address)) for _ in range(600)]
        for each in clients:
            each.sendall(b"GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n")

        assert {each.recv(12) for each in clients} == {b"HTTP/1.1 200"}


def test_a_backup_is_restored(tmp_path):
    old, new = Node(tmp_path / "old"), Node(tmp_path / "new")
    with old.running(), BlockingClient(old.url) as client:
        task_id = client.submit("kept", "a\n" * 10_000).id
        run(f"quorate backup all.backup --url {old.url}", tmp_path)

    run("quorate restore all.backup --data new --no-maintenance", tmp_path)

    with new.running(), BlockingClient(new.url) as client:
        assert client.task(task_id)["data"] == "a\n" * 10_000


def test_the_demo_kills_its_leader_and_no_process_outlives_a_killed_demo(tmp_path):
    (line,) = re.findall(r"^quorate up --demo", Path("windows.md").read_text("utf-8"), re.MULTILINE)

    with Console(f"{line} --port {free_port()} --data data", tmp_path) as console:
        console.wait_for("Killing the leader")
        console.wait_for("4 of the 4 tasks")
        console.wait_for("Press Ctrl-C to stop")
        processes = console.processes()
        console.kill()

        assert len(processes) > 9  # Three nodes, and three workers with their heartbeats.
        assert until(lambda: have_ended(processes))
        assert console.output.count("for development only") == 1


def test_handlers_under_up_have_working_children_and_print_any_text():
    with Console(f"quorate up --app jobs --nodes 1 --workers 1 --port {free_port()}") as console:
        with BlockingClient(console.wait_for(r"set QUORATE_URL=(\S+)")[1]) as client:
            for name in ("jobs.use_children", "jobs.use_children_in_process"):
                assert client.submit(name, max_attempts=1).result(timeout=120) == ["café\n", 1]
            client.submit("jobs.shout", "é 日本")
        console.wait_for(r"\\u65e5\\u672c|日本")
        console.press_ctrl_c()

        assert console.status() == 0


def test_the_quickstart_works_as_written(tmp_path):
    page = Path("quickstart.md").read_text("utf-8")
    source = re.search(r"# bills\.py\n[^`]*", page)[0]
    (tmp_path / "bills.py").write_text(source)
    up = re.search(r"^quorate up .*", page, re.MULTILINE)[0]
    steps = re.findall(r"^\$ ((?:python|quorate) .*)\n(.*)", page, re.MULTILINE)

    with Console(f"{up} --port {free_port()}", tmp_path) as console:
        node3 = console.wait_for(r"Process ids: .*node3 (\d+)")[1]
        url = console.wait_for(r"set QUORATE_URL=(\S+)")[1]
        for line, expected in steps:
            output = run(line, tmp_path, status=int("failed" in expected), QUORATE_URL=url)
            assert re.search(".*".join(map(re.escape, expected.split("…"))), output)
        console.wait_for("Splitting 90 among 4 people\n")
        (tmp_path / "bills.py").write_text(source.replace("Splitting", "Sharing"))
        console.wait_for(" registered as")
        run(re.search(r"taskkill /F /PID ", page)[0] + node3)
        console.wait_for("node3 ended")
        assert run("python bills.py", tmp_path, QUORATE_URL=url).endswith("22.50\n")
        console.wait_for("Sharing 90")
        processes = console.processes()
        console.press_ctrl_c()

        assert (len(steps), console.status()) == (4, 0)
        assert until(lambda: have_ended(processes))
        assert not Path(re.search(r"The data is in (.*) and is", console.output)[1]).exists()
