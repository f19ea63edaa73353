# docs/operating/kubernetes.md explains how to install, upgrade and scale.

# There is no published image: build one with the Dockerfile and push it to your registry.
image: quorate:local
# The Secrets with the logins for private registries, such as [{name: registry}]. All pods get them.
imagePullSecrets: []

# The cluster's name, such as production. The dashboard, prompts, metrics and alerts show it.
clusterName: ""

# The name of a Secret that you create before the installation. Its key `cluster` has the secret
# with which the nodes authenticate each other. In the nodes, each key is a file in /secret.
secret: quorate

# The name of a Secret with the files of deploy/new-tokens.sh, which you create before the installation.
# `tokens.toml` is the nodes' tokens file (docs/operating/access.md). `worker` has the token of the workers,
# `autoscaler` that of KEDA and Prometheus, and `admin`, which is optional, that of `kubectl exec`.
tokensSecret: quorate-tokens
# The nodes ask for no token, so every pod that the network policy admits may read and change everything.
# The workers still send theirs, unless `tokensSecret` is empty.
allowOpenPort: false
# Further keys of that Secret which the tokens file names, such as an issuer's `client_secret_file`.
tokensFiles: []

# HTTPS: the name of a Secret with `tls.crt`, `tls.key` and `ca.crt`, as cert-manager creates it.
httpsSecret: ""

nodes:
  # 3 or 5. To change this number later, follow docs/operating/kubernetes.md: the list of members must change
  # too.
  replicas: 3
  # Tasks take up to a third of the memory limit. The node needs the rest for snapshots and the log.
  # There is no limit for the processor, because a leader that is slowed down can lose its
  # leadership.
  resources:
    requests: {cpu: 500m, memory: 2Gi}
    limits: {memory: 2Gi}
  # Waiting tasks can fill about a third of the volume (docs/operating/sizing.md).
  storage: 10Gi
  # The disk quota of each node, in bytes or as a percentage. By default it is 80% of what is free
  # at the first start, divided by `replicas` with `shareHosts`. Set it if volumes are directories
  # on the host's disk, as with local-path, because a node then sees the whole disk.
  diskBytesMax: ""
  # A class with fast local or network disks; empty for the default of the Kubernetes cluster.
  storageClass: ""
  # Allow several nodes on one host. Use this only for tests: if the host fails, the cluster fails.
  shareHosts: false
  # With ScheduleAnyway, nodes share a zone if the other zones have no room. DoNotSchedule forbids
  # this, and needs hosts with the label topology.kubernetes.io/zone.
  zones: ScheduleAnyway
  # More settings of `quorate node`, such as MAX_RETRIES: "5" (docs/reference/configuration.md).
  env: {}
  # The name of a Secret whose keys become environment variables of the nodes, such as the
  # credentials for backups in S3.
  envSecret: ""
  # The name of a ServiceAccount for the nodes, such as one with a cloud's role for backups in S3.
  serviceAccount: ""
  # New pods mount their volumes, but start no node, so that you can make or restore a backup in them
  # (docs/operating/kubernetes.md#stop-all-nodes, docs/operating/disaster-recovery.md#restore-on-kubernetes).
  stopped: false
  # These mean the same as in any pod. The chart adds its own labels, volumes and anti-affinity.
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}
  volumes: []
  volumeMounts: []

# The pod that updates the nodes. It may run on the same hosts as they.
rollout:
  podAnnotations: {}
  podLabels: {}

workers:
  # With an audience, the workers need no stored token. They use that of their ServiceAccount, which you create,
  # and the tokens file names Kubernetes as an issuer: see docs/operating/single-sign-on.md.
  serviceAccount: ""
  tokenAudience: ""
  replicas: 2
  # An image with Quorate and your handlers. If this is empty, workers use the image of the nodes,
  # which has only the built-in task types.
  image: ""
  # Another program than `quorate worker`, such as [python, manage.py, quorate_worker].
  command: []
  args: []
  # QUORATE_MODULES names your modules. QUORATE_DRAIN_SECONDS says how long tasks may go on when a
  # pod stops. All settings are in docs/reference/configuration.md.
  env: {}
  # The name of a Secret whose keys become environment variables of the workers, such as
  # QUORATE_ENCRYPTION_KEYS. A variable in `env` takes precedence.
  envSecret: ""
  resources:
    requests: {cpu: 250m, memory: 256Mi}
    limits: {memory: 1Gi}
  # It is at least 35, and at least 15 more than QUORATE_DRAIN_SECONDS in `env`. If you set only
  # this value, the chart sets QUORATE_DRAIN_SECONDS to fit.
  terminationGracePeriodSeconds: 0
  # Restarts a frozen worker, and needs `python3` in the image. Set false, or a probe of your own.
  livenessProbe: true
  # Stops the workers of all kinds, and their autoscaling.
  stopped: false
  # These mean the same as in any pod.
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}
  volumes: []
  volumeMounts: []

# Further kinds of workers, each with its own Deployment (docs/operating/kubernetes.md#several-kinds-of-workers).
# A kind takes the values of `workers` and the key `autoscaling`, and inherits those that it leaves out.
extraWorkers: {}

# Scales the workers with KEDA, which must be installed (docs/operating/autoscaling.md).
autoscaling:
  enabled: false
  # The queue that the workers serve, or a list of them. By default their QUORATE_QUEUES, or `default`.
  queue: ""
  # With 0, the last worker stops when the queue has been idle for a minute plus `idleSeconds`.
  min: 1
  idleSeconds: 300
  max: 20
  # KEDA starts one worker for this many tasks that run or could start. By default, it is
  # QUORATE_SLOTS, or 4, times QUORATE_WORKER_PROCESSES. For async handlers, set it to 100.
  tasksPerWorker: 0

# Lets the Prometheus Operator scrape the nodes (docs/operating/kubernetes.md#monitoring).
podMonitor:
  enabled: false
  # The labels by which your Prometheus selects its monitors, such as {release: kube-prometheus-stack}.
  labels: {}
  # The network policy admits Prometheus from this namespace.
  prometheusNamespace: monitoring

# Who may use HTTP, besides the pods with the label quorate-client: "true".
networkPolicy:
  kedaNamespaces: [keda, kube-system]
  # Further peers of a NetworkPolicy, such as the namespace of your ingress controller.
  from: []
