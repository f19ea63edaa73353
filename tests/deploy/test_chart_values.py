"""What the chart makes of users' values, including those of the released charts.

`tests/runbooks/test_chart_workers.py` runs such values on a kubelet.
"""

import json
import re
import shutil
import subprocess

import pytest
import yaml

from tests.test_kubernetes_files import CHART, ROOT, helm
from tests.upgrade.released import LAST, NotInHistory, unpack

pytestmark = pytest.mark.slow


@pytest.fixture
def render(tmp_path):
    """The objects for these values, by kind and name."""

    def run(*values, chart=CHART):
        files = [tmp_path / f"{number}.json" for number in range(len(values))]
        for file, each in zip(files, values, strict=True):
            file.write_text(json.dumps(each))
        text = helm("template", "q", str(chart), *(f"--values={each}" for each in files))
        return {f"{e['kind']} {e['metadata']['name']}": e for e in yaml.safe_load_all(text) if e}

    return run


def pods(objects):
    specs = {
        name.split()[1]: e["spec"] for name, e in objects.items() if "template" in e.get("spec", ())
    }
    return {name: each["template"]["spec"] for name, each in specs.items()}


def variables(pod):
    return {each["name"]: each.get("value") for each in pod["containers"][0]["env"]}


@pytest.mark.parametrize(
    ("workers", "drain", "grace"),
    [
        ({}, None, 35),
        ({"env": {"QUORATE_DRAIN_SECONDS": "600"}}, "600", 615),
        ({"env": {"QUORATE_DRAIN_SECONDS": 2_000_000.5}}, "2000000.5", 2_000_016),
        ({"env": {"QUORATE_DRAIN_SECONDS": 0}, "terminationGracePeriodSeconds": 60}, "0", 60),
        ({"env": {"QUORATE_DRAIN_SECONDS": 60}, "terminationGracePeriodSeconds": 60}, "60", 75),
        ({"terminationGracePeriodSeconds": 600}, "585", 600),
        ({"args": ["worker", "--drain-seconds", 90]}, None, 105),
        ({"command": ["sh", "-c", "exec quorate worker --drain-seconds=90 a"]}, None, 105),
    ],
)
def test_kubernetes_waits_longer_than_the_worker(render, workers, drain, grace):
    pod = pods(render({"workers": workers}))["q-worker"]

    assert variables(pod).get("QUORATE_DRAIN_SECONDS") == drain
    assert pod["terminationGracePeriodSeconds"] == grace


@pytest.mark.parametrize("secrets", [[{"name": "login"}], ["login"], "login"])
def test_every_pod_can_pull_from_a_private_registry(render, secrets):
    found = pods(render({"imagePullSecrets": secrets, "extraWorkers": {"mail": {}}}))

    assert [each["imagePullSecrets"] for each in found.values()] == [[{"name": "login"}]] * 4


def test_each_kind_is_scaled_by_its_own_queues_and_slots(render):
    mail = {"env": {"QUORATE_QUEUES": ["a", "b"], "QUORATE_SLOTS": "50"}, "autoscaling": {"min": 0}}
    values = {
        "autoscaling": {"enabled": True},
        "extraWorkers": {"mail": mail, "gpu": {"replicas": 0}},
    }

    objects, stopped = render(values), render(values, {"workers": {"stopped": True}})

    scaled = {
        each["spec"]["scaleTargetRef"]["name"]: (
            {trigger["metadata"]["url"].split("/")[-1] for trigger in each["spec"]["triggers"]},
            each["spec"]["advanced"]["scalingModifiers"]["target"],
            each["spec"]["minReplicaCount"],
        )
        for each in objects.values()
        if each["kind"] == "ScaledObject"
    }
    assert scaled == {"q-worker": ({"default"}, "4", 1), "q-worker-mail": ({"a", "b"}, "50", 0)}
    assert objects["Deployment q-worker-gpu"]["spec"]["replicas"] == 0
    assert [e["spec"].get("replicas") for n, e in stopped.items() if "worker" in n] == [0, 0, 0]


@pytest.mark.parametrize(
    ("kinds", "message"),
    [
        ({"mail": {"queue": "mail"}}, "extraWorkers.mail.queue is unknown"),
        ({"mail": {"autoscaling": {"maxReplicas": 2}}}, "mail.autoscaling.maxReplicas is unknown"),
        ({"mail": {"env": {"QUORATE_SLOTS": 9}}}, "mail inherits --slots"),
        ({"high_priority": {}}, 'not "high_priority"'),
        ([{"name": "mail"}], "extraWorkers must be a map"),
        ({"mail": {"autoscaling": {"enabled": True}}}, "mail needs env.QUORATE_QUEUES"),
    ],
)
def test_a_wrong_kind_is_named(render, kinds, message):
    with pytest.raises(subprocess.CalledProcessError) as caught:
        render({"workers": {"args": ["worker", "--slots=2"]}, "extraWorkers": kinds})

    assert message in caught.value.stderr


def test_what_a_kind_inherits_agrees_with_its_scaling_and_its_grace_period(render):
    source = {"secretKeyRef": {"name": "db", "key": "url"}}
    env = {"QUORATE_QUEUES": "a,b", "QUORATE_SLOTS": 1, "QUORATE_DRAIN_SECONDS": 60}
    workers = {"env": env | {"DB": {"valueFrom": source}}, "autoscaling": {"enabled": True}}
    video = {
        "args": ["worker", "--queues", "c", "--workers=3"],
        "terminationGracePeriodSeconds": 900,
    }

    objects = render({"workers": workers, "extraWorkers": {"video": video}})

    triggers = [
        e["metadata"] for each in objects.values() for e in each.get("spec", {}).get("triggers", ())
    ]
    assert {each["url"][-1]: each["targetValue"] for each in triggers} == {
        "a": "1",
        "b": "1",
        "c": "3",
    }
    pod = pods(objects)["q-worker-video"]
    assert variables(pod)["QUORATE_DRAIN_SECONDS"] == "885"
    assert {"name": "DB", "valueFrom": source} in pod["containers"][0]["env"]


@pytest.mark.parametrize(
    ("workers", "message"),
    [
        ({"autoscaling": {"min": 30}}, "is 30, which is above its max of 20"),
        ({"env": {"QUORATE_QUEUES": {"valueFrom": {}}}}, "set autoscaling.queue"),
    ],
)
def test_scaling_that_cannot_work_is_refused(render, workers, message):
    with pytest.raises(subprocess.CalledProcessError) as caught:
        render({"workers": workers, "autoscaling": {"enabled": True}})

    assert message in caught.value.stderr


def test_an_affinity_of_ones_own_keeps_the_nodes_apart(render):
    required = "requiredDuringSchedulingIgnoredDuringExecution"
    own = {"podAntiAffinity": {required: [{"topologyKey": "rack"}]}}

    terms = pods(render({"nodes": {"affinity": own}}))["q"]["affinity"]["podAntiAffinity"][required]

    assert [each["topologyKey"] for each in terms] == ["rack", "kubernetes.io/hostname"]


def test_the_values_of_the_last_release_give_the_same_objects(render, tmp_path):
    """With `--reuse-values`, the old defaults take the place of the new ones."""
    try:
        unpack(LAST, tmp_path, ("deploy/helm",))
    except NotInHistory as error:
        pytest.skip(str(error))
    chart = shutil.copytree(CHART, tmp_path / "chart")
    shutil.copy(tmp_path / "deploy/helm/quorate/values.yaml", chart)
    values = {"tokensSecret": "t", "httpsSecret": "h", "autoscaling": {"enabled": True}}
    values["workers"] = {"env": {"QUORATE_SLOTS": "4"}}  # The upgrade steps name this change.

    assert render(values, chart=chart) == render(values)


def test_the_nodes_are_open_only_on_request(render):
    closed, opened = (pods(render({"allowOpenPort": each})) for each in (False, True))

    assert "QUORATE_TOKENS_FILE" in variables(closed["q"]).keys() - variables(opened["q"]).keys()
    assert (
        "QUORATE_ALLOW_OPEN_PORT" in variables(opened["q"]).keys() - variables(closed["q"]).keys()
    )
    assert "QUORATE_TOKEN" in variables(opened["q-worker"])
    with pytest.raises(subprocess.CalledProcessError) as refusal:
        render({"tokensSecret": ""})
    assert "the nodes need tokens" in refusal.value.stderr


@pytest.mark.long
def test_the_values_of_the_manual_match_the_schemas_of_kubernetes(render):
    schemas = pytest.importorskip("kubernetes_validate")
    pages = (ROOT / f"docs/operating/{name}.md" for name in ("kubernetes", "autoscaling"))
    blocks = re.findall(r"```yaml\n(.*?)```", "".join(e.read_text() for e in pages), re.DOTALL)
    marks = {"podLabels": {"team": 7}, "podAnnotations": {"scrape": True}}

    objects = render(
        *map(yaml.safe_load, blocks), dict.fromkeys(("nodes", "workers", "rollout"), marks)
    )

    assert {"PodMonitor q", "ScaledObject q-worker-mail"} <= objects.keys()
    for each in objects.values():
        if each["kind"] not in {"PodMonitor", "ScaledObject", "TriggerAuthentication"}:
            assert schemas.validate(each, "1.30", strict=True) == "1.30"


def test_the_policy_admits_keda_of_aks_and_prometheus_but_no_other_pod_of_their_namespaces(render):
    def selects(selector, labels):
        terms = selector.get("matchExpressions", ())
        are_in = all(labels.get(each["key"]) in each["values"] for each in terms)
        return are_in and selector.get("matchLabels", {}).items() <= labels.items()

    def admits(namespace, labels):
        named = {"kubernetes.io/metadata.name": namespace}
        peers = [each for rule in rules for each in rule["from"] if "namespaceSelector" in each]
        return any(
            selects(e["namespaceSelector"], named) and selects(e["podSelector"], labels)
            for e in peers
        )

    rules = render({"podMonitor": {"enabled": True}})["NetworkPolicy q"]["spec"]["ingress"]

    assert all(admits(each, {"app": "keda-operator"}) for each in ("keda", "kube-system"))
    assert admits("monitoring", {"app.kubernetes.io/name": "prometheus"})
    assert not any(admits(each, {"app": "other"}) for each in ("kube-system", "monitoring"))
