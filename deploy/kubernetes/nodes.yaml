# When hosts are drained or nodes are updated, only one node may stop at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/component: node
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: quorate
      app.kubernetes.io/component: node
---
# Gives each node a name, such as quorate-0.quorate-nodes, even before it is ready.
# Nodes become ready only after they have connected to each other.
apiVersion: v1
kind: Service
metadata:
  name: quorate-nodes
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/component: node
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/component: node
  ports:
    - {name: http, port: 5000, targetPort: http}
    - {name: raft, port: 7600, targetPort: raft}
---
# One address for clients. It leads to any node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: quorate
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/component: node
spec:
  selector:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/component: node
  ports:
    - {name: http, port: 5000, targetPort: http}
---
# The nodes. docs/operating/kubernetes.md has the steps.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/component: node
spec:
  serviceName: quorate-nodes
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: quorate
      app.kubernetes.io/component: node
  # Start all nodes at once: in a new cluster, no node is ready before all of them run.
  podManagementPolicy: Parallel
  # quorate-rollout replaces the pods. Kubernetes' rolling update would stop a healthy node even
  # if another one is down.
  updateStrategy:
    type: OnDelete
    rollingUpdate: null
  # Before the next node stops, the Service needs time to notice that this one is ready again.
  minReadySeconds: 10
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate
        app.kubernetes.io/instance: quorate
        app.kubernetes.io/component: node
    spec:
      # The API server gives the keys for the workers' tokens only to those who have an account.
      automountServiceAccountToken: false
      # Otherwise Kubernetes sets variables such as QUORATE_PORT, which Quorate reads as settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # A node needs up to 25 s to stop: 5 s in preStop, 10 s for requests in progress, and 10 s for
      # the replica.
      terminationGracePeriodSeconds: 40
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/component: node
                app.kubernetes.io/instance: quorate
                app.kubernetes.io/name: quorate
            topologyKey: kubernetes.io/hostname
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: quorate
              app.kubernetes.io/instance: quorate
              app.kubernetes.io/component: node
      containers:
        - name: node
          image: quorate:local
          args: [node]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          env:
            - name: QUORATE_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: "QUORATE_CLUSTER"
              value: "quorate-0=quorate-0.quorate-nodes:7600,quorate-1=quorate-1.quorate-nodes:7600,quorate-2=quorate-2.quorate-nodes:7600"
            - name: "QUORATE_DATA"
              value: "/data/node"
            - name: "QUORATE_HTTP"
              value: "0.0.0.0:5000"
            - name: "QUORATE_RAFT_BIND"
              value: "0.0.0.0:7600"
            - name: "QUORATE_SECOND_SECRET_FILE"
              value: "/secret/second"
            - name: "QUORATE_SECRET_FILE"
              value: "/secret/cluster"
            - name: "QUORATE_TOKEN"
              valueFrom: {"secretKeyRef":{"key":"admin","name":"quorate-tokens","optional":true}}
            - name: "QUORATE_TOKENS_FILE"
              value: "/tokens/tokens.toml"
          ports:
            - {name: http, containerPort: 5000}
            - {name: raft, containerPort: 7600}
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 500m
              memory: 2Gi
          # A node answers /livez while it still loads its tasks.
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            failureThreshold: 60
          # Kill a node only if it has not answered for a minute. A slow disk alone is no reason.
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          lifecycle:
            preStop:
              # Keep running for 5 s, because the Service may still send requests here. Then the
              # node receives SIGTERM. If it is the leader, it transfers leadership.
              sleep: {seconds: 5}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secret, mountPath: /secret, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            - {name: tokens, mountPath: /tokens, readOnly: true}
      volumes:
        - name: secret
          secret: {secretName: quorate, defaultMode: 0440}
        - name: tmp
          emptyDir: {sizeLimit: 100Mi}
        - name: tokens
          secret:
            secretName: quorate-tokens
            defaultMode: 0440
            items:
              - {key: tokens.toml, path: tokens.toml}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
