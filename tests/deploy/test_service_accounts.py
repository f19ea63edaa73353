"""A node takes the tokens of service accounts from Kubernetes' real API server."""

from pathlib import Path

import pytest

from quorate import Client
from quorate.client.errors import Unauthorized
from quorate.testing.cluster import MemoryCluster
from tests.deploy.kubernetes import ACCOUNT, ControlPlane
from tests.manual.pages import blocks

pytestmark = pytest.mark.long

CHART = Path(__file__).parents[2] / "deploy/helm/quorate"
VALUES = "workers.serviceAccount=workers,workers.tokenAudience=quorate"
NAMESPACE = "/api/v1/namespaces/quorate"


def entry_of_the_manual(api, folder):
    """The manual's entry, with this host's addresses and paths in place of a pod's."""
    page = "docs/operating/single-sign-on.md"
    (text,) = [text for _, text in blocks(page) if "kubernetes.default" in text]
    text = text.replace("https://kubernetes.default.svc.cluster.local", api.url)
    return text.replace("https://kubernetes.default.svc", api.url).replace(ACCOUNT, str(folder))


async def test_the_chart_s_workers_get_the_roles_of_their_service_account(tmp_path):
    async def token_of(account, *audiences):
        accounts = f"{NAMESPACE}/serviceaccounts"
        await api.call("POST", accounts, {"metadata": {"name": account}})
        request = {"spec": {"audiences": audiences, "expirationSeconds": 600}}
        return (await api.call("POST", f"{accounts}/{account}/token", request))["status"]["token"]

    async def access(token):
        (tmp_path / "workers").write_text(token)
        async with Client(cluster.url, token_file=tmp_path / "workers") as client:
            return await client.call("access")

    async with ControlPlane(tmp_path, controllers="serviceaccount").running() as api:
        await api.call("POST", "/api/v1/namespaces", {"metadata": {"name": "quorate"}})
        await api.helm("install", "quorate", CHART, "-n", "quorate", "--set", VALUES, "--no-hooks")
        apps = "/apis/apps/v1/namespaces/quorate"
        workers = (await api.call("GET", f"{apps}/deployments/quorate-worker"))["spec"]["template"]
        nodes = (await api.call("GET", f"{apps}/statefulsets/quorate"))["spec"]["template"]
        (volume,) = [
            each["projected"] for each in workers["spec"]["volumes"] if "projected" in each
        ]
        audience = volume["sources"][0]["serviceAccountToken"]["audience"]
        (tmp_path / "token").write_text(await token_of("default"))  # That of the nodes' pods.
        (tmp_path / "tokens.toml").write_text(entry_of_the_manual(api, tmp_path))

        with MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster:
            found = await access(await token_of(workers["spec"]["serviceAccountName"], audience))
            with pytest.raises(Unauthorized, match="is meant for another audience"):
                await access(await token_of("workers"))
            with pytest.raises(Unauthorized, match="matches no rule"):
                await access(await token_of("others", audience))

    assert found["name"] == "k8s/system:serviceaccount:quorate:workers"
    assert found["roles"] == ["submit", "work"]
    assert nodes["spec"]["automountServiceAccountToken"]
    variables = {
        each["name"]: each.get("value") for each in workers["spec"]["containers"][0]["env"]
    }
    assert (variables["QUORATE_TOKEN_FILE"], "QUORATE_TOKEN" in variables) == (
        "/token/token",
        False,
    )
