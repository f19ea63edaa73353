"""Released and new nodes accept each other's proofs, also if the new ones have a second secret."""

import pytest
import trustme

from quorate import Client
from quorate.node.local.cluster import QUORATE
from tests.upgrade.released import program
from tests.waiting import wait_until


@pytest.mark.long
async def test_a_cluster_with_a_secret_and_tls_is_upgraded_node_by_node(
    start_cluster, released_root, tmp_path, monkeypatch
):
    authority, ids = trustme.CA(), ("node2", "node1", "node3")
    issued = authority.issue_cert(*ids)
    for name, content in {
        "SECRET_FILE": b"one secret\nwith two lines",
        "SECOND_SECRET_FILE": b"the next secret of the cluster",
        "TLS_CA": authority.cert_pem.bytes(),
        "TLS_CERT": issued.cert_chain_pems[0].bytes(),
        "TLS_KEY": issued.private_key_pem.bytes(),
    }.items():
        (tmp_path / name).write_bytes(content)
        monkeypatch.setenv(f"QUORATE_{name}", str(tmp_path / name))
    cluster = await start_cluster(nodes=3, workers=0, node_program=program(released_root))

    for id_ in ids:
        await cluster.kill(id_)
        cluster.programs[id_] = QUORATE
        await cluster.start_node(id_)
        await cluster.wait_ready()

        protection = (await connected(cluster.places[id_].url))["protection"]
        assert (protection["second_secret"], protection["raft_tls"]) == (True, True)


async def connected(url):
    async def view():
        async with Client(url) as client:
            found = await client.cluster()
        return all(member["reachable"] for member in found["members"]) and found

    return await wait_until(view, what="connections to all members")
