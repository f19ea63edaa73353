"""The manifests for Kubernetes, and the Helm chart from which they are made."""

from __future__ import annotations

import re
import shutil
import subprocess
import tomllib
from pathlib import Path
from typing import Any

import pytest
import yaml  # type: ignore[import-untyped]

from quorate.client.client import Client
from quorate.testing.cluster import MemoryCluster
from tests.deploy import keda

ROOT = Path(__file__).resolve().parents[1]
MANIFESTS = ROOT / "deploy" / "kubernetes"
CHART = ROOT / "deploy" / "helm" / "quorate"
RENDERED = ("autoscaling.yaml", "network-policy.yaml", "nodes.yaml", "rollout.yaml", "workers.yaml")
# The oldest version that works, and the supported ones.
VERSIONS = ("1.30", "1.35", "1.36", "1.37")


def objects(file: str | Path) -> list[dict[str, Any]]:
    """The objects of a manifest."""
    return list(yaml.safe_load_all((MANIFESTS / file).read_text()))


def helm(*arguments: str) -> str:
    """The output of helm."""
    program = shutil.which("helm")
    if program is None:
        pytest.skip("helm is not installed: scripts/install-helm DIRECTORY, which is in PATH")
    return subprocess.run(
        [program, *arguments], capture_output=True, text=True, timeout=60, check=True
    ).stdout


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.long
def test_the_manifests_match_the_schemas_of_kubernetes(version: str) -> None:
    schemas = pytest.importorskip(
        "kubernetes_validate", reason="the schemas are missing: pip install kubernetes-validate"
    )

    for file in set(RENDERED) - {"autoscaling.yaml"}:  # KEDA defines the schema of this file.
        for each in objects(file):
            assert schemas.validate(each, version, strict=True) == version


@pytest.mark.slow
def test_the_manifests_are_the_rendered_chart(tmp_path: Path) -> None:
    helm("version")

    subprocess.run([ROOT / "scripts" / "kubernetes-manifests", tmp_path], timeout=60, check=True)

    for file in RENDERED:
        assert (tmp_path / file).read_text() == (MANIFESTS / file).read_text(), (
            "run scripts/kubernetes-manifests"
        )


def test_the_nodes_can_get_credentials_for_backups() -> None:
    values = "--set=nodes.envSecret=s3,nodes.serviceAccount=backups"

    rendered = helm("template", str(CHART), "--show-only=templates/nodes.yaml", values)

    (nodes,) = (each for each in yaml.safe_load_all(rendered) if each["kind"] == "StatefulSet")
    pod = nodes["spec"]["template"]["spec"]
    assert pod["serviceAccountName"] == "backups"
    assert pod["containers"][0]["envFrom"] == [{"secretRef": {"name": "s3"}}]


def test_the_workers_can_get_their_encryption_keys_from_a_secret() -> None:
    values = "--set=workers.envSecret=keys"

    rendered = helm("template", str(CHART), "--show-only=templates/workers.yaml", values)

    (worker,) = yaml.safe_load(rendered)["spec"]["template"]["spec"]["containers"]
    assert worker["envFrom"] == [{"secretRef": {"name": "keys"}}]


@pytest.mark.slow
def test_stopped_pods_are_neither_killed_by_probes_nor_replaced(tmp_path):
    helm("version")
    command = [ROOT / "scripts" / "kubernetes-manifests", tmp_path, "--set", "nodes.stopped=true"]

    subprocess.run(command, timeout=60, check=True)

    [nodes] = [each for each in objects(tmp_path / "nodes.yaml") if each["kind"] == "StatefulSet"]
    [rollout] = [each for each in objects(tmp_path / "rollout.yaml") if "spec" in each]
    [container] = nodes["spec"]["template"]["spec"]["containers"]
    assert container.keys() & {"command", "args", "startupProbe", "livenessProbe"} == {"command"}
    assert rollout["spec"]["replicas"] == 0


def test_the_chart_names_the_version_of_quorate() -> None:
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]

    assert chart["appVersion"] == project["version"]


@pytest.mark.long
def test_a_chart_with_five_nodes_names_them_all() -> None:
    options = ("--set", "nodes.replicas=5", "--set", "nodes.env.MAX_RETRIES=5")

    rendered = list(yaml.safe_load_all(helm("template", "jobs", str(CHART), *options)))

    [nodes] = [each for each in rendered if each["kind"] == "StatefulSet"]
    [container] = nodes["spec"]["template"]["spec"]["containers"]
    variables = {each["name"]: each.get("value") for each in container["env"]}
    members = [f"jobs-{n}=jobs-{n}.jobs-nodes:7600" for n in range(5)]
    assert variables["QUORATE_CLUSTER"] == ",".join(members)
    assert variables["MAX_RETRIES"] == "5"


@pytest.mark.slow
def test_numbers_and_lists_of_a_values_file_arrive_as_written(tmp_path):
    env = {"BYTES": 1_000_000_000, "SECONDS": 0.00005, "NONE": 0, "OFF": False, "LIST": ["a", "b"]}
    values = tmp_path / "values.yaml"
    values.write_text(yaml.safe_dump({"nodes": {"env": env}, "workers": {"env": dict(env)}}))

    rendered = helm("template", "jobs", str(CHART), "--values", str(values))

    owners = [each for each in yaml.safe_load_all(rendered) if "template" in each.get("spec", ())]
    for owner in owners:
        [container] = owner["spec"]["template"]["spec"]["containers"]
        if container["name"] != "rollout":
            variables = {each["name"]: each.get("value") for each in container["env"]}
            assert [variables[name] for name in env] == [
                "1000000000",
                "0.00005",
                "0",
                "false",
                "a,b",
            ]
    assert len(owners) == 3


def test_the_certificate_of_the_page_covers_all_addresses():
    page = (ROOT / "docs/operating/kubernetes.md").read_text()
    table = page.partition("| name in the certificate |")[2].partition("\n\n")[0]
    texts = "".join([page, *((MANIFESTS / file).read_text() for file in RENDERED)])

    hosts = {re.sub(r"-\d", "-0", host) for host in re.findall(r"https?://([\w.-]+):5000", texts)}

    assert hosts == set(re.findall(r"^\| `(.+?)`", table, re.MULTILINE))


async def test_the_autoscaler_reads_how_many_tasks_can_start(
    quorate_cluster: MemoryCluster,
) -> None:
    scaled, _ = objects("autoscaling.yaml")
    async with Client(quorate_cluster.url) as client:
        for key in "aaabc":
            await client.submit("noop", None, key=key)

    assert await keda.read(scaled["spec"], quorate_cluster.url) == 3


def test_one_more_wanted_slot_exceeds_the_tolerance_of_kubernetes():
    scaled, _ = objects("autoscaling.yaml")

    for slots in range(1, 1_000):
        full, more = (
            keda.evaluate(scaled["spec"], {"wanted_slots_0": n}) for n in (slots, slots + 1)
        )
        assert full / slots <= 1.1 < more / slots


def test_work_in_any_of_the_queues_keeps_the_last_worker():
    # `helm upgrade --reuse-values` from the chart of 0.3.0 leaves out `idleSeconds`.
    values = 'autoscaling={"enabled": true, "min": 0, "queue": ["a", "b"], "idleSeconds": null}'
    options = (
        "--show-only=templates/autoscaling.yaml",
        "--set-json",
        values,
    )

    spec = next(yaml.safe_load_all(helm("template", str(CHART), *options)))["spec"]

    idle = {each["name"]: 0 for each in spec["triggers"] if "authenticationRef" in each}
    assert [each["metadata"]["url"][-1] for each in spec["triggers"]] == list("aabb")
    assert [keda.evaluate(spec, idle | {name: 5}) for name in idle] == [5, 1, 5, 1]
    assert (keda.evaluate(spec, idle), spec["cooldownPeriod"]) == (0, 300)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("setting", "limit"), [("shareHosts=true", "26%"), ("diskBytesMax=8000000000", "8000000000")]
)
def test_the_chart_sets_the_disk_quota(setting: str, limit: str) -> None:
    rendered = helm("template", "quorate", str(CHART), "--set-json", f"nodes.{setting}")

    assert re.search(rf'"QUORATE_DISK_BYTES_MAX"\s+value: "{limit}"', rendered)


@pytest.mark.slow
def test_the_chart_names_the_cluster() -> None:
    rendered = helm("template", "quorate", str(CHART), "--set", "clusterName=production: eu")

    assert re.search(r'"QUORATE_CLUSTER_NAME"\s+value: "production: eu"', rendered)
