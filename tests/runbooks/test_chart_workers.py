"""The chart's workers on a real kubelet: several kinds, long tasks and the liveness probe."""

import json
import shlex
from pathlib import Path

import pytest

from tests.deploy.host import Host
from tests.runbooks import test_kubelet
from tests.runbooks.site import DISK_KIBIBYTES
from tests.runbooks.test_kubelet import NODES, RELEASED_IMAGE, ROLLOUT_SECONDS, Namespace
from tests.waiting import wait_until

pytestmark = [pytest.mark.systems, *test_kubelet.pytestmark]
images = test_kubelet.images

KUBECTL = "kubectl -n quorate"
UPGRADE = "helm upgrade quorate deploy/helm/quorate -n quorate --reset-then-reuse-values"
# No pod starts on the host without these.
PLACE = {"nodeSelector": {"jobs": True}, "tolerations": [{"key": "jobs", "operator": "Exists"}]}
VALUES = {
    "nodes": PLACE,
    "workers": PLACE
    | {
        "env": {"QUORATE_MODULES": "shop_tasks", "QUORATE_QUEUES": "default", "PYTHONPATH": "/srv"},
        "volumes": [{"name": "tasks", "configMap": {"name": "tasks"}}],
        "volumeMounts": [{"name": "tasks", "mountPath": "/srv"}],
    },
    "extraWorkers": {
        "reports": {"env": {"QUORATE_QUEUES": "reports", "QUORATE_DRAIN_SECONDS": 120}},
        "released": {
            "image": RELEASED_IMAGE,
            "env": {"QUORATE_QUEUES": "old", "PYTHONPATH": "/released:/srv"},
        },
    },
}


@pytest.fixture
async def site(images, tmp_path):
    (tmp_path / "values.json").write_text(json.dumps(VALUES))
    async with Host(tmp_path).running(images, disk_kibibytes=DISK_KIBIBYTES) as host:
        site = Namespace(host)
        await site.run("kubectl label node host jobs=true; kubectl taint node host jobs:NoSchedule")
        await site.install("workers.replicas=1 --values values.json")
        module = Path(__file__).with_name("shop_tasks.py")
        await site.run(f"{KUBECTL} create configmap tasks --from-file {module}")
        await site.settled()
        yield site


async def workers(site):
    """The pods by their kind."""
    pods = (await site.get("pods?labelSelector=quorate-client"))["items"]
    return {each["metadata"]["labels"]["app.kubernetes.io/component"]: each for each in pods}


async def restarts(site):
    pods = (await workers(site)).items()
    return {kind: pod["status"]["containerStatuses"][0]["restartCount"] for kind, pod in pods}


async def test_a_long_task_runs_once_through_a_rollout_and_a_scale_down(site):
    async def running_report():
        async def runs():
            return (await handle.task())["status"] == "processing"

        handle = await client.submit("report", 90, queue="reports")
        await wait_until(runs, "the report to start", timeout_seconds=ROLLOUT_SECONDS)
        return handle

    async def is_draining():
        return "draining" in [each["status"] for each in await client.workers()]

    async with site.client() as client:
        first = await running_report()
        await site.run(f"{UPGRADE} --set extraWorkers.reports.podAnnotations.version=2")
        await wait_until(is_draining, "the old worker to drain", timeout_seconds=ROLLOUT_SECONDS)
        second = await running_report()
        await site.run(f"{UPGRADE} --set extraWorkers.reports.replicas=0")

        assert "reports" not in await (await client.submit("report", 0, queue="default")).result(60)
        hosts = {await each.result(timeout=180) for each in (first, second)}
        assert [each.startswith("quorate-worker-reports-") for each in hosts] == [True, True]
        assert [(await each.task())["deliveries"] for each in (first, second)] == [1, 1]
    reports = "-l app.kubernetes.io/component=worker-reports"
    await site.run(f"{KUBECTL} wait --for=delete --timeout=30s pod {reports}")


async def test_a_frozen_worker_is_replaced_but_none_because_the_cluster_is_down(site):
    async def all_work():
        async with site.client() as client:
            for queue in ("default", "reports", "old"):
                await (await client.submit("report", 0, queue=queue)).result(timeout=240)

    async def is_replaced():
        return (await restarts(site))["worker"]

    await all_work()
    old = (await workers(site))["worker-released"]
    probe = old["spec"]["containers"][0]["livenessProbe"]["exec"]["command"]
    in_old = f"{KUBECTL} exec {old['metadata']['name']} --"
    await site.run(f"{in_old} {shlex.join(probe)}")

    async with site.client() as client:
        await client.submit("freeze")
    await wait_until(
        is_replaced, "the restart of the frozen worker", timeout_seconds=ROLLOUT_SECONDS
    )
    await all_work()

    await site.run(
        f"{UPGRADE} --set nodes.stopped=true; {KUBECTL} delete pod --wait=false {' '.join(NODES)}"
    )
    # The outage lasts twice as long as a freeze needs to cause a restart.
    changed = "--for=jsonpath={.status.containerStatuses[0].restartCount}=2 --timeout=100s"
    await site.run(f"! {KUBECTL} wait {changed} pod -l app.kubernetes.io/component=worker")
    await site.run(f"{UPGRADE} --set nodes.stopped=false")
    await site.wait_for("Ready", *NODES)
    await site.settled()
    await all_work()

    assert await restarts(site) == {"worker": 1, "worker-reports": 0, "worker-released": 0}
