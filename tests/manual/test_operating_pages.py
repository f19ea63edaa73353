"""The examples in `docs/operating` do what the pages say. `tests/runbooks` runs the runbooks."""

import re
import shlex

import httpx
import pytest

import quorate
from quorate import BlockingClient
from quorate.cluster.state_machine.memory.quota import unended_bytes_max
from quorate.cluster.state_machine.records.disk_use import capacity_of
from quorate.testing import MemoryCluster
from tests.manual.pages import ROOT, anchors, block, code, prose
from tests.ports import next_base


@pytest.mark.usefixtures("quorate_cluster")
def test_the_example_of_sizing_agrees_with_what_a_node_counts():
    sizes = re.findall(r"\| ([\d,]+) MB \|\n", prose("docs/operating/sizing.md"))
    memory, memory_quota, _, disk, disk_quota, _ = (
        int(each.replace(",", "")) * 10**6 for each in sizes
    )

    with BlockingClient() as client:
        client.submit_many([quorate.Submission("echo", bytes(10_000))] * 288)
        used = client.cluster()

    backlog = [used[name] * 1_000 for name in ("unfinished_bytes", "unfinished_stored_bytes")]
    allowed = [unended_bytes_max(memory_quota), unended_bytes_max(capacity_of(disk_quota))]
    assert backlog == pytest.approx([memory, disk], rel=0.05)
    assert allowed == pytest.approx([memory, disk], rel=0.01)


@pytest.mark.slow
def test_the_token_of_the_shop_only_submits_to_its_queues(command_line):
    commands = block("docs/operating/access.md", "token new shop", "sh").splitlines()
    made = [command_line.run(*shlex.split(each.partition(">>")[0])[1:]) for each in commands]
    file = command_line.directory / "tokens.toml"
    file.write_text("".join(each.stdout for each in made))
    shop = {"Authorization": f"Bearer {max(made[0].stderr.split(), key=len)}"}

    with MemoryCluster(tokens_file=file) as cluster, httpx.Client(base_url=cluster.url) as http:
        answers = [
            http.post(
                "/tasks", json={"type": "bill", "data": 1, "queue": "billing.eu"}, headers=shop
            ),
            http.post("/tasks", json={"type": "bill", "data": 1, "queue": "mail"}, headers=shop),
            http.get("/tasks", headers=shop),
            http.get("/tasks"),
        ]

    assert [each.status_code for each in answers] == [201, 403, 403, 401]


@pytest.mark.long
def test_a_single_node_starts_as_the_manual_says(command_line):
    (command,) = re.findall(r"the node is `(.*?)`", prose("docs/operating/single-server.md"))
    _, *node = command.split()
    address = f"127.0.0.1:{next_base()}"

    with (
        command_line.running(*node, "--http", address),
        BlockingClient(f"http://{address}") as client,
    ):
        assert client.submit("echo", 1).status() == "pending"


def test_the_example_of_several_clusters(quorate_cluster):
    (source,) = code("docs/operating/distance.md")
    with MemoryCluster() as other:
        urls = iter([quorate_cluster.url, other.url])
        page = {"__name__": "page"}
        exec(re.sub(r'"http://.*"', lambda _: repr(next(urls)), source), page)  # noqa: S102
        for cluster in (quorate_cluster, other):
            cluster.serve(page["send_invoice"])

        tenants = enumerate(["acme", "globex", "acme"])
        results = [page["invoice"](tenant, number).result() for number, tenant in tenants]

        assert results == ["sent 0", "sent 1", "sent 2"]
        for name, expected in (("eu", ["acme", "acme"]), ("us", ["globex"])):
            with page["CLUSTERS"][name] as client:
                assert [each["tenant"] for each in client.tasks()] == expected


@pytest.mark.scan
def test_the_sections_that_messages_and_the_chart_name_exist():
    folders = ("quorate/base", "cluster", "node", "quorate/cli")
    patterns = (*(f"{folder}/**/*.py" for folder in folders), "deploy/**/*.yaml")
    source = "".join(file.read_text() for pattern in patterns for file in ROOT.glob(pattern))

    named = re.findall(r"(docs/operating/[\w-]+\.md)#([\w-]+)", source)

    assert named
    assert [(page, anchor) for page, anchor in named if anchor not in anchors(page)] == []
