"""`quorate check` replays paused workflows, and finds nothing wrong with their fix."""

import pytest

from quorate import Client
from tests.cli.checking.checks import checked, loaded

pytestmark = pytest.mark.slow

SOURCE = """
from quorate import task

BACKOFF = {"initial": 3600, "max": 3600}

@task("ship", backoff=BACKOFF)
async def ship(context):
    label = await context.step("label", str)
    await context.step("send", label.STRIP)

@task("order", backoff=BACKOFF)
async def order(context, is_child: bool):
    await context.step("ship", ship if is_child else lambda: "".STRIP())
    await context.step("mail", str)
"""


@pytest.mark.parametrize("is_child", [False, True], ids=["function", "child"])
async def test_the_fix_for_a_pause_has_no_findings(quorate_cluster, monkeypatch, is_child):
    shop = loaded(SOURCE.replace("STRIP", "srtip"), monkeypatch)
    quorate_cluster.serve(shop)
    await shop.order.asubmit(is_child)
    with pytest.raises(AttributeError):
        quorate_cluster.run_until_idle()

    async with Client() as client:
        survey = await checked(client, loaded(SOURCE.replace("STRIP", "strip"), monkeypatch))

    assert (survey.findings.groups(), survey.counts["workflows"]) == ([], 1 + is_child)
