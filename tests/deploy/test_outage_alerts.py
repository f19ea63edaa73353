"""However nodes disappear, their cluster gets a critical alert. A rolling restart gives none.

promtool evaluates the rules on what real nodes have shown. `test_alerts.py` has the outages in
which the nodes still answer.
"""

import pytest
import pytest_asyncio

from quorate.gateway.access.shared_settings import SharedSettings
from tests.deploy.recordings import Recording, check_critical
from tests.served_nodes import ServedNodes
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

# Each word is a phase of 15 s, and each letter is one instance. It serves the cluster `a`, `b`, or
# `u`, which has no name. Or it has no `q`uorum in `a`, is down (`-`), or is not discovered (`.`).
HISTORIES = {
    "all nodes are down": ("aaa" + " ---" * 6, ["a"]),
    "the only node is down": ("u" + " -" * 6, [""]),
    "the pods have left the discovery": ("aaa" + " ..." * 240, ["a"]),
    "one of two clusters has left it": ("aaab" + " ...b" * 240, ["a"]),
    "a majority has left it": ("aaa" + " q.." * 6, ["a"]),
    "the nodes crash in a loop": ("aaa" + " q-- --- -q- ---" * 2, ["a"]),
    "the nodes have never answered": ("--- " * 6, [""]),
    "nothing was ever discovered": ("... " * 6, [""]),
    "a rolling restart": ("aaa -aa -aa qaa a-a a-a aqa aa- qq- aa- aaq" + " aaa" * 9, []),
    "pods return with new addresses": ("aaa... .aa... .aaq.. ..aaq. ...aaq" + " ...aaa" * 9, []),
    "the only node restarts": ("a - - - q" + " a" * 9, []),
    "one node stays down": ("aaa" + " -aa" * 40, []),
    "the cluster gets a name": ("uuu -uu auu a-u aau aa-" + " aaa" * 9, []),
    "it gets a name, and a node stays down": ("uuu auu aau" + " aaa" * 9 + " -aa" * 9, []),
}
IN_GATE = {"all nodes are down", "a rolling restart"}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def texts(tmp_path_factory):
    """The metrics for each letter."""
    async with ServedNodes(tmp_path_factory.mktemp("nodes"), 2) as nodes:

        async def scrape():
            async with nodes.http.get(f"{nodes.urls['node1']}/metrics") as answer:
                return await answer.text()

        await nodes.start_all()
        texts = {"-": ""}
        for name in (None, "b", "a"):
            node = await nodes.restart("node1", shared=SharedSettings(cluster_name=name))
            await Recording(nodes).caught_up()
            texts[name or "u"] = await scrape()
        await nodes.stop("node2")
        await wait_until(lambda: not node.status().has_quorum)
        return texts | {"q": await scrape()}


@pytest.mark.parametrize(
    ("history", "clusters"),
    [
        pytest.param(*case, id=name, marks=() if name in IN_GATE else pytest.mark.long)
        for name, case in HISTORIES.items()
    ],
)
def test_only_an_outage_is_critical(texts, tmp_path, history, clusters):
    scrapes = [
        {f"node{number}": texts[letter] for number, letter in enumerate(word) if letter != "."}
        for word in history.split()
    ]

    check_critical(tmp_path, scrapes, clusters)
