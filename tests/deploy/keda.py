"""A stand-in for KEDA, which carries out one ScaledObject.

Like KEDA, it starts the first worker and stops the last one itself. For other numbers, it serves
the formula's value to Kubernetes' real HorizontalPodAutoscaler.
"""

import asyncio
import ssl
from urllib.parse import urlsplit

import aiohttp
from aiohttp import web

from tests.deploy.kubernetes import now
from tests.ports import HOST, next_port

GROUP = "external.metrics.k8s.io"
METRICS = f"{GROUP}/v1beta1"
SCHEMA = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}


def definition(kind):
    """The CustomResourceDefinition of one of KEDA's kinds."""
    plural = f"{kind.lower()}s"
    spec = {
        "group": "keda.sh",
        "scope": "Namespaced",
        "names": {"kind": kind, "plural": plural},
        "versions": [{"name": "v1alpha1", "served": True, "storage": True, "schema": SCHEMA}],
    }
    return {"metadata": {"name": f"{plural}.keda.sh"}, "spec": spec}


def evaluate(spec, values):
    """The chart's formulas mean the same in Python as in KEDA's language."""
    return eval(spec["advanced"]["scalingModifiers"]["formula"], {}, values)  # noqa: S307


async def read(spec, url, token=None):
    """The formula's value, with the triggers read from the node at *url*; None if one fails."""
    values = {}
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    async with aiohttp.ClientSession(url, headers=headers) as http:
        for trigger in spec["triggers"]:
            async with http.get(urlsplit(trigger["metadata"]["url"]).path) as answer:
                queue = await answer.json()
            values[trigger["name"]] = queue.get(trigger["metadata"]["valueLocation"])
    return None if None in values.values() else evaluate(spec, values)


async def run(api, url, token):
    """Scale by the node at *url*, until cancelled."""
    [scaled] = (await api.call("GET", "/apis/keda.sh/v1alpha1/scaledobjects"))["items"]
    spec, namespace = scaled["spec"], scaled["metadata"]["namespace"]
    runner = await _serve(api, spec, url, token)
    try:
        await _register(api, namespace, runner.addresses[0][1])
        await _create_autoscaler(api, namespace, spec)
        await _switch_on_and_off(api, namespace, spec, url, token)
    finally:
        await runner.cleanup()


async def _switch_on_and_off(api, namespace, spec, url, token):
    name, clock = spec["scaleTargetRef"]["name"], asyncio.get_running_loop().time
    path, active_at = f"/apis/apps/v1/namespaces/{namespace}/deployments/{name}/scale", clock()
    while True:
        value = await read(spec, url, token)
        if value:
            active_at = clock()
            if not (await api.call("GET", path))["spec"].get("replicas"):
                await api.call("PATCH", path, {"spec": {"replicas": 1}})
        elif value == 0 and clock() > active_at + spec["cooldownPeriod"]:
            await api.call("PATCH", path, {"spec": {"replicas": spec["minReplicaCount"]}})
        await asyncio.sleep(spec["pollingInterval"])


async def _serve(api, spec, url, token):
    async def resources(_request):
        listed = {"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": METRICS}
        one = {"name": "formula", "namespaced": True, "kind": "ExternalMetricValueList"}
        return web.json_response(listed | {"resources": [one | {"verbs": ["get"]}]})

    async def metric(_request):
        if (value := await read(spec, url, token)) is None:
            raise web.HTTPInternalServerError
        item = {"metricName": "formula", "timestamp": now(), "value": f"{int(value * 1_000)}m"}
        listed = {"kind": "ExternalMetricValueList", "apiVersion": METRICS}
        return web.json_response(listed | {"items": [item]})

    app = web.Application()
    app.router.add_get(f"/apis/{METRICS}", resources)
    app.router.add_get(f"/apis/{METRICS}/namespaces/{{namespace}}/formula", metric)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(api.folder / "tls.crt", api.folder / "tls.key")
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, HOST, next_port(), ssl_context=tls).start()
    return runner


async def _register(api, namespace, port):
    service = {"metadata": {"name": "keda"}, "spec": {"type": "ExternalName", "externalName": HOST}}
    await api.call("POST", f"/api/v1/namespaces/{namespace}/services", service)
    spec = {
        "service": {"name": "keda", "namespace": namespace, "port": port},
        "group": GROUP,
        "version": "v1beta1",
        "insecureSkipTLSVerify": True,
        "groupPriorityMinimum": 100,
        "versionPriority": 100,
    }
    served = {"metadata": {"name": f"v1beta1.{GROUP}"}, "spec": spec}
    await api.call("POST", "/apis/apiregistration.k8s.io/v1/apiservices", served)


async def _create_autoscaler(api, namespace, spec):
    target = {
        "type": "AverageValue",
        "averageValue": spec["advanced"]["scalingModifiers"]["target"],
    }
    external = {"metric": {"name": "formula"}, "target": target}
    autoscaler = {
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", **spec["scaleTargetRef"]},
        "minReplicas": max(1, spec["minReplicaCount"]),
        "maxReplicas": spec["maxReplicaCount"],
        "metrics": [{"type": "External", "external": external}],
    }
    path = f"/apis/autoscaling/v2/namespaces/{namespace}/horizontalpodautoscalers"
    await api.call("POST", path, {"metadata": {"name": "workers"}, "spec": autoscaler})
