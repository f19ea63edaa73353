"""`quorate doctor` on real nodes. `tests/deploy/test_alerts.py` has the states that have alerts."""

import asyncio
import contextlib
import json
from pathlib import Path

import pytest
import trustme

from quorate.base.errors import QuorateError
from quorate.base.values.new_task import NewTask, Policy
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.tasks.commands import Submit
from quorate.cluster.transport.auth import TlsFiles
from quorate.gateway.access import tls
from quorate.gateway.access.authenticator import Authenticator
from quorate.gateway.access.peers import Peers
from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of
from quorate.gateway.proxy.proxy import create_proxy
from quorate.gateway.server.listener import serve
from quorate.node.backups import BackupSettings
from tests.cluster.agreement.test_watchdog import odd, plant
from tests.gateway.calls import call
from tests.ports import HOST, next_port
from tests.served_nodes import ServedNodes, certificate
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

__all__ = ["plant"]

SECRET = b"MARKED-secret-of-the-cluster"


@pytest.fixture
def doctor(command_line):
    """Runs the command while the nodes go on. Returns its status, and its findings by check."""

    async def run(urls, *arguments, **variables):
        options = ("--url", ",".join(urls), "--json", "--timeout", "30", *arguments)
        done = await asyncio.to_thread(command_line.run, "doctor", *options, **variables)
        found = {}
        for finding in map(json.loads, done.stdout.splitlines()):
            found.setdefault(finding["check"], []).append(finding)
        found.pop("disks", None)  # They depend on the load of this host.
        return done.returncode, found

    return run


def said(findings):
    return [(each["level"], *each["nodes"], each["message"]) for each in findings]


def with_token(folder, name="doctor", role="admin"):
    token, path = new_token(), folder / "tokens.toml"
    path.write_text(format_token(token_of(name, digest_of(token), [role], ())))
    return token, path


def https_of(files):
    return tls.ServerTls(tls.TlsFiles(Path(files.certificate), Path(files.key)))


async def test_a_protected_cluster_with_backups_has_no_findings(doctor, command_line, tmp_path):
    token, tokens = with_token(tmp_path, role="monitor")
    https, authority = certificate(tmp_path, HOST, days=90), trustme.CA()
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    async with ServedNodes(tmp_path, 3, secret=SECRET, disk_bytes_max=64 << 20) as nodes:
        for id_ in nodes.members:
            pem = str(tmp_path / f"{id_}.pem")
            authority.issue_cert(id_).private_key_and_cert_chain_pem.write_to_path(pem)
            await nodes.start(
                id_,
                https=https_of(https),
                tokens=Authenticator(tokens, Peers(id_, SECRET)),
                tls=TlsFiles(pem, pem, str(tmp_path / "ca.pem")),
                backups=BackupSettings(tmp_path / "backups", 3_600, 1),
            )
        await nodes.settled()
        await wait_until(
            lambda: all(m.is_reachable for r in nodes.replicas.values() for m in r.status().members)
        )
        first = [nodes.urls["node1"]]

        status, found = await doctor(first, QUORATE_TOKEN=token, QUORATE_CA_FILE=https.authority)
        refused, why = await doctor(first, QUORATE_CA_FILE=https.authority)
        variables = {"QUORATE_TOKEN": token, "QUORATE_CA_FILE": https.authority}
        expiring = NewTask.of("late", "t", b"1", "application/json", policy=Policy(ttl_ms=1))
        leader = nodes.replicas[nodes.leader]
        await leader.propose(Submit((expiring,)))
        await wait_until(lambda: leader.machine.answer(GetTask("late")).status == "expired")
        arguments = ("doctor", "--url", *first, "--timeout", "30", "--strict")
        strict = await asyncio.to_thread(command_line.run, *arguments, **variables)

    assert strict.stdout.endswith("notices: 1\n")
    assert strict.returncode == ("warning  disks" in strict.stdout)  # The notice does not count.
    assert (status, len(found)) == (0, 14)
    assert [each for findings in found.values() for each in findings if each["level"] != "ok"] == []
    assert (refused, list(why)) == (1, ["nodes"])
    assert "QUORATE_TOKEN" in why["nodes"][0]["detail"]


async def test_it_fails_as_soon_as_the_backup_that_was_due_has_failed(doctor, tmp_path, caplog):
    (tmp_path / "file").touch()
    async with ServedNodes(tmp_path, 1) as nodes:
        await nodes.start("node1", backups=BackupSettings(tmp_path / "file" / "backups", 3_600, 1))
        await nodes.settled()
        await wait_until(lambda: "backup failed" in caplog.text)

        status, found = await doctor([nodes.urls["node1"]])

    assert (status, found["backups"][0]["level"]) == (1, "error")


async def test_warnings_fail_only_a_strict_check(doctor, command_line, tmp_path):
    async with ServedNodes(tmp_path, 1) as nodes:
        await nodes.start_all()
        await nodes.call("POST", "/maintenance/begin")
        url = nodes.urls["node1"]

        status, found = await doctor([url])
        strict = await asyncio.to_thread(command_line.run, "doctor", "--url", url, "--strict")
        plain = await asyncio.to_thread(command_line.run, "doctor", "--url", url)

    warned = {check for check, (first, *_) in found.items() if first["level"] == "warning"}
    assert (status, warned) == (0, {"quorum", "maintenance", "backups", "protection"})
    assert plain.stdout.endswith("; the exit status is 0, but would be 1 with --strict\n")
    assert (strict.returncode, "--strict" in strict.stdout) == (1, False)
    assert "warning  protection    node1: needs no token" in strict.stdout


async def test_a_node_without_a_leader_is_checked_and_names_those_that_are_down(doctor, tmp_path):
    async with ServedNodes(tmp_path, 3) as nodes:
        await nodes.start("node2")

        status, found = await doctor([nodes.urls["node2"]])

    assert (status, said(found["nodes"])) == (1, [("error", "node1", "node3", "does not answer")])
    assert said(found["quorum"]) == [("error", "there is no leader, so no tasks are accepted")]
    assert "has no secret" in found["protection"][1]["message"]


async def test_without_any_node_there_is_still_a_bundle(doctor, tmp_path):
    url = f"http://{HOST}:{next_port()}"

    status, found = await doctor([url], "--bundle", "bundle.json")

    assert (status, said(found["nodes"])) == (1, [("error", f"cannot ask {url}")])
    assert json.loads((tmp_path / "bundle.json").read_text())["nodes"] == []


async def test_the_certificates_in_use_count_and_not_the_files(doctor, tmp_path):
    https, raft = certificate(tmp_path, HOST, days=3.5), certificate(tmp_path, "node1", days=-2.5)
    server = https_of(https)
    async with ServedNodes(tmp_path, 1) as nodes:
        await nodes.start("node1", https=server, tls=raft)
        _, before = await doctor(nodes.urls.values(), QUORATE_CA_FILE=https.authority)

        certificate(tmp_path, HOST, days=90)
        certificate(tmp_path, "node1", days=90)
        server.files.refresh()
        _, after = await doctor(nodes.urls.values(), QUORATE_CA_FILE=https.authority)

    expiring = ("warning", "node1", "--http-tls-cert expires in 3 days")
    expired = ("error", "node1", "--tls-cert expired 2 days ago")
    assert said(before["certificates"]) == [expiring, expired]
    assert said(after["certificates"]) == [expired]


async def test_the_certificate_of_a_gateway_is_checked_too(doctor, tmp_path):
    https = certificate(tmp_path, HOST, days=3.5)
    async with ServedNodes(tmp_path, 1) as nodes:
        await nodes.start_all()
        gateway = await serve(create_proxy(nodes.urls), HOST, 0, tls=https_of(https))
        url = f"https://{HOST}:{gateway.addresses[0][1]}"

        _, found = await doctor([url], QUORATE_CA_FILE=https.authority)
        await gateway.cleanup()

    assert said(found["certificates"]) == [
        ("warning", f"the certificate of {url} expires in 3 days")
    ]


async def test_a_bundle_has_neither_data_nor_secrets(doctor, tmp_path):
    token, tokens = with_token(tmp_path, "MARKED-name")
    texts = ("type", "queue", "data", "key", "tenant", "idempotency_key")
    task = {name: f"MARKED-{name}" for name in texts} | {"meta": {"MARKED-a": "MARKED-b"}}
    task |= {"limits": {"MARKED-limit": 1}, "notify": {"type": "MARKED-hook"}, "max_attempts": 1}
    async with ServedNodes(tmp_path, 1, secret=SECRET) as nodes:
        await nodes.start_all(tokens=Authenticator(tokens))
        url = nodes.urls["node1"]
        nodes.http.headers["Authorization"] = f"Bearer {token}"

        async def send(method, path, **body):
            status, answer = await call(nodes.http, method, url + path, **body)
            assert status < 300, answer
            return answer

        await send("PUT", "/limits/MARKED-limit", concurrency=1)
        task_id = (await send("POST", "/tasks", **task))["id"]
        worker = await send("POST", "/workers", name="MARKED-worker", queues=[task["queue"]])
        (lease,) = (await send("POST", f"/workers/{worker['worker_id']}/lease", wait=10))["tasks"]
        error = "cannot post to https://user:MARKED@hooks.invalid/MARKED"
        await send("POST", f"/tasks/{task_id}/fail", lease_token=lease["lease_token"], error=error)
        await send("PUT", "/store/MARKED-bucket/MARKED-key", value="MARKED-value")
        await send("POST", "/maintenance/begin", reason="MARKED-reason")
        dead = f"http://MARKED-user:MARKED-password@{HOST}:{next_port()}/MARKED-path"

        await doctor([url, dead], "--bundle", "bundle.json", QUORATE_TOKEN=token)

    text = (tmp_path / "bundle.json").read_text()
    assert [each for each in ("marked", token, task_id) if each.lower() in text.lower()] == []
    (node,) = json.loads(text)["nodes"]
    assert node["cluster"]["members"][0]["http"] == url
    assert "fail" in [entry["commands"] for entry in node["log"]]
    assert any(line.startswith("quorate_queue_dead_letters{queue=#") for line in node["metrics"])


async def test_the_bundle_of_a_halted_node_has_the_traceback_but_not_the_message(
    doctor, plant, tmp_path
):
    def quotes_the_data(_state, command, _original):
        raise KeyError(command.tasks[0].payload)

    plant(quotes_the_data)
    async with ServedNodes(tmp_path, 1) as nodes:
        await nodes.start_all()
        with contextlib.suppress(QuorateError):
            await nodes.replicas["node1"].propose(odd("MARKED-id", b'"MARKED-data"'))

        status, found = await doctor(nodes.urls.values(), "--bundle", "bundle.json")

    (halted,) = found["hashes"]
    assert (status, halted["level"], "MARKED-data" in halted["detail"]) == (1, "error", True)
    text = (tmp_path / "bundle.json").read_text()
    assert "MARKED" not in text
    assert "in quotes_the_data" in json.loads(text)["nodes"][0]["cluster"]["trouble"]["traceback"]
