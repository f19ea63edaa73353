"""`--cluster-name`, in the responses, the metrics, the confirmations and the doctor's findings."""

import asyncio

import pytest
from click.testing import CliRunner
from prometheus_client.parser import text_string_to_metric_families

from quorate.cli.commands import node, queues, store, task_actions, tenants
from quorate.cli.doctor import cluster_checks
from quorate.cli.doctor.survey import Node, Survey
from quorate.gateway.access.shared_settings import SharedSettings
from tests.served_nodes import ServedNodes

pytestmark = pytest.mark.slow

NAME = 'Zürich "prod" <b>'


@pytest.fixture
async def named(tmp_path):
    async with ServedNodes(tmp_path, 1) as nodes:
        await nodes.start_all(shared=SharedSettings(cluster_name=NAME))
        yield nodes


async def test_the_responses_and_every_series_have_the_name(named):
    text = await (await named.http.get(f"{named.urls['node1']}/metrics")).text()

    samples = [each for family in text_string_to_metric_families(text) for each in family.samples]
    assert {each.labels.get("quorate_cluster") for each in samples} == {NAME}
    for path in ("/cluster", "/access"):
        assert (await named.call("GET", path))[1]["cluster_name"] == NAME


async def test_each_question_begins_with_the_name(named):
    await named.call("POST", "/tasks", type="t", data=1)

    for command, *words in (
        (queues.purge, "default"),
        (store.clear, "bucket"),
        (tenants.erase, "acme"),
        (task_actions.cancel, "--all"),
    ):
        words += ["--url", named.urls["node1"]]
        done = await asyncio.to_thread(CliRunner().invoke, command, words, input="n\n")

        assert done.exit_code == 1
        assert f"[{NAME}] " in done.output


async def test_a_cluster_with_the_data_of_another_keeps_its_own_name(named):
    await named.restart("node1", shared=SharedSettings(cluster_name="staging"))

    assert (await named.call("GET", "/cluster"))[1]["cluster_name"] == "staging"


@pytest.mark.parametrize("name", [" ", "a" * 65, "a\nb", "a\x1b[2J", "a\u202eb"])
def test_a_name_that_cannot_be_shown_is_refused(name):
    done = CliRunner().invoke(node.node, ["--cluster-name", name])

    assert "must be 1 to 64 printable characters" in done.output


@pytest.mark.parametrize(
    ("views", "details"),
    [
        ([{"cluster_name": "a"}, {"cluster_name": "a"}], []),
        ([{"cluster_name": "a"}, {"cluster_name": None}], ["node0 'a', node1 None"]),
    ],
)
def test_the_doctor_warns_if_the_nodes_disagree(views, details):
    unset = dict.fromkeys(SharedSettings._fields)
    nodes = [Node(f"node{number}", view=unset | view) for number, view in enumerate(views)]

    assert [each.detail for each in cluster_checks.settings(Survey(nodes))] == details
