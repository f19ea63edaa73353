"""`quorate types` and `quorate tenants`."""

import json

import pytest

from quorate import BlockingClient

pytestmark = pytest.mark.slow


def test_the_version_that_fails_is_named(quorate_cluster, command_line):
    def run(*arguments):
        return command_line.run(*arguments, "--url", quorate_cluster.url).stdout

    with BlockingClient(quorate_cluster.url) as client:
        for version, end in (("v1", "complete"), ("v2", "fail")):
            for _ in range(10):
                client.submit("resize", None, tenant="acme", max_attempts=1)
            worker = client.call("register", {"slots": 10, "code_version": version})["worker_id"]
            for lease in client.lease(worker, slots=10):
                getattr(client, end)(lease["id"], lease["lease_token"], "text")
            quorate_cluster.advance(3_600)

    assert run("types").endswith("v2: fails more (+100.0%)\n")
    assert [line[:2] for line in run("types", "resize").splitlines()[1:]] == ["v2", "v1"]
    assert json.loads(run("tenants", "--json"))["failure_rate"] == 0.5
    assert run("tenants", "--range", "10m") == "no such tasks have run in the last 10m\n"
