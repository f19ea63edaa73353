apiVersion: v1
kind: ServiceAccount
metadata:
  name: quorate-rollout
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/component: rollout
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: quorate-rollout
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/component: rollout
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: ["quorate"]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [quorate-0, quorate-1, quorate-2, quorate-3, quorate-4]
    verbs: [get, delete]
  - apiGroups: [""]
    resources: [pods/eviction]
    resourceNames: [quorate-0, quorate-1, quorate-2, quorate-3, quorate-4]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: quorate-rollout
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/component: rollout
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: quorate-rollout}
subjects:
  - {kind: ServiceAccount, name: quorate-rollout, namespace: quorate}
---
# Updates the nodes: it replaces a healthy pod only while all others are ready.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: quorate-rollout
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/component: rollout
spec:
  replicas: 1
  progressDeadlineSeconds: 3600
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: quorate
      app.kubernetes.io/component: rollout
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate
        app.kubernetes.io/instance: quorate
        app.kubernetes.io/component: rollout
      annotations:
        # Each change of the nodes starts a new pod here, which is ready when they are up to date.
        # So `kubectl rollout status` and `helm upgrade --wait` wait for the nodes.
        checksum/nodes: e0ac4823d511fa59b688cbe4e2c36943ac631969fe845257f616ade68dc77cab
    spec:
      serviceAccountName: quorate-rollout
      # Otherwise Kubernetes sets variables such as QUORATE_PORT, which Quorate reads as settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: rollout
          image: quorate:local
          command:
            - python
            - -Ic
            - |
              """Replaces the outdated pods of the nodes, one at a time, and never at the cost of the quorum.
              It must not import Quorate or other libraries: the chart runs it in images of any version.
              Kubernetes' own rolling update stops a healthy node even if another one is down.
              """
              import http.client
              import json
              import os
              import signal
              import socket
              import ssl
              import sys
              import threading
              import time
              from pathlib import Path
              from typing import Any
              Object = dict[str, Any]
              ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
              POLL_SECONDS = 3
              DONE = "all nodes are up to date"
              def plan(nodes: Object, pods: dict[str, Object | None]) -> tuple[Object | None, str]:
                  """Return the pod to replace now, if there is one, and a line for the log."""
                  status = nodes.get("status", {})
                  if status.get("observedGeneration") != nodes["metadata"]["generation"]:
                      return None, "waiting for Kubernetes to read the StatefulSet"
                  outdated = [
                      pod
                      for pod in reversed(pods.values())
                      if pod is not None
                      and "deletionTimestamp" not in pod["metadata"]
                      and pod["metadata"]["labels"]["controller-revision-hash"] != status["updateRevision"]
                  ]
                  unready = [name for name, pod in pods.items() if not is_ready(pod)]
                  # The update may be what repairs a node. But a node that runs may count towards the quorum even
                  # if it is not ready, so it stays unless the others have a quorum, or nobody has.
                  is_spare = len(unready) < len(pods) / 2 or len(unready) == len(pods)
                  for pod in outdated:
                      if not is_ready(pod) and (is_spare or not is_running(pod)):
                          return pod, f"replacing {pod['metadata']['name']}, which is not ready"
                  if unready:
                      return None, f"waiting for {', '.join(unready)} to be ready"
                  if status.get("availableReplicas", 0) < len(pods):
                      return None, "waiting for minReadySeconds to pass"
                  if outdated:
                      return outdated[0], f"replacing {outdated[0]['metadata']['name']}"
                  return None, DONE
              def is_ready(pod: Object | None) -> bool:
                  if pod is None or "deletionTimestamp" in pod["metadata"]:
                      return False
                  conditions = pod["status"].get("conditions", ())
                  return any(each["type"] == "Ready" and each["status"] == "True" for each in conditions)
              def is_running(pod: Object) -> bool:
                  containers = pod["status"].get("containerStatuses", ())
                  return any(each["name"] == "node" and "running" in each["state"] for each in containers)
              def step(path: str, name: str) -> str:
                  """Replace one pod if that is safe. Return a line for the log."""
                  nodes = call("GET", f"/apis/apps/v1/{path}/statefulsets/{name}")
                  if nodes is None:
                      return f"waiting for the StatefulSet {name}"
                  names = [f"{name}-{number}" for number in range(nodes["spec"]["replicas"])]
                  pod, line = plan(nodes, {each: call("GET", f"/api/v1/{path}/pods/{each}") for each in names})
                  if pod is None:
                      return line
                  about = pod["metadata"]
                  url = f"/api/v1/{path}/pods/{about['name']}"
                  options = {"preconditions": {key: about[key] for key in ("uid", "resourceVersion")}}
                  if is_ready(pod):
                      # The disruption budget refuses this if a drain has just taken another node.
                      eviction = {"metadata": {"name": about["name"]}, "deleteOptions": options}
                      call("POST", f"{url}/eviction", {"apiVersion": "policy/v1", "kind": "Eviction"} | eviction)
                  else:
                      call("DELETE", url, options)
                  return line
              def call(method: str, path: str, body: Object | None = None) -> Object | None:
                  """Call the Kubernetes API. Return None for 404, and raise OSError for other failures."""
                  tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
                  tls.load_verify_locations(ACCOUNT / "ca.crt")
                  host, port = os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"])
                  headers = {
                      "Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}",  # Kubernetes renews the file.
                      "Content-Type": "application/json",
                  }
                  connection = http.client.HTTPSConnection(host, port, timeout=30, context=tls)
                  try:
                      connection.request(method, path, None if body is None else json.dumps(body), headers)
                      answer = connection.getresponse()
                      text = answer.read().decode()
                  finally:
                      connection.close()
                  if answer.status >= 300 and answer.status != 404:
                      raise OSError(f"{method} {path} failed with {answer.status}: {text.strip()}")
                  return None if answer.status == 404 else dict(json.loads(text))
              def run(path: str, name: str) -> None:
                  """Keep the pods up to date. Pass the readiness probe from the first moment that they are."""
                  logged, probed = "", None
                  while True:
                      try:
                          line = step(path, name)
                      except (OSError, http.client.HTTPException) as error:
                          line = str(error)
                      if line != logged:
                          print(logged := line, flush=True)  # noqa: T201 - This is the pod's log.
                      if line == DONE and probed is None:
                          probed = threading.Thread(target=answer_probes, daemon=True)
                          probed.start()
                      time.sleep(POLL_SECONDS)
              def answer_probes() -> None:
                  host, port = os.environ["PROBE_HOST"], int(os.environ["PROBE_PORT"])
                  family = socket.AF_INET6 if ":" in host else socket.AF_INET
                  with socket.create_server((host, port), family=family) as server:
                      while True:
                          server.accept()[0].close()
              if __name__ == "__main__":
                  signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # Process 1 would ignore the signal.
                  (statefulset,) = sys.argv[1:]
                  namespace = (ACCOUNT / "namespace").read_text()
                  run(f"namespaces/{namespace}", statefulset)
          args: ["quorate"]
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 64Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          env:
            - name: PROBE_HOST
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: PROBE_PORT
              value: "8080"
          readinessProbe:
            tcpSocket: {port: 8080}
            periodSeconds: 5
