"""`quorate audit`."""

import json

import pytest

from quorate import BlockingClient

pytestmark = pytest.mark.slow


def test_a_list_that_is_cut_short_says_so(command_line, quorate_cluster):
    url = {"QUORATE_URL": quorate_cluster.url}
    with BlockingClient(quorate_cluster.url) as client:
        client.pause_queue("mail")

    kept = command_line.run("audit", "retention", "--days", "30", **url)
    newest = command_line.run("audit", "--limit", "1", **url)
    exported = command_line.run("audit", "--all", "--json", "--target", "mail", **url)

    assert kept.stdout == "records are kept for 30 days\n"
    assert newest.stdout.split()[-2:] == ["set_audit_retention", "days=30"]
    assert "there are more" in newest.stderr
    assert (json.loads(exported.stdout)["action"], exported.stderr) == ("pause_queue", "")
