# The nodes. docs/operating/kubernetes.md has the steps.
{{- $name := .Release.Name }}
{{- $tokens := and (not .Values.allowOpenPort) .Values.tokensSecret }}
{{- $own := .Values.nodes.env | default dict }}
{{- if not (or $tokens .Values.allowOpenPort .Values.nodes.envSecret $own.QUORATE_TOKENS $own.QUORATE_TOKENS_FILE) }}
{{- fail "the nodes need tokens: set tokensSecret as docs/operating/kubernetes.md says or, behind a proxy that authenticates, allowOpenPort" }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "quorate.labels" (list . "node") | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.nodes.replicas }}
  selector:
    matchLabels: {{- include "quorate.labels" (list . "node") | nindent 6 }}
  # Start all nodes at once: in a new cluster, no node is ready before all of them run.
  podManagementPolicy: Parallel
  # {{ $name }}-rollout replaces the pods. Kubernetes' rolling update would stop a healthy node even
  # if another one is down.
  updateStrategy:
    type: OnDelete
    rollingUpdate: null
  # Before the next node stops, the Service needs time to notice that this one is ready again.
  minReadySeconds: 10
  template:
    metadata:
      labels: {{- include "quorate.labels" (list . "node") | nindent 8 }}
      {{- include "quorate.podMetadata" .Values.nodes }}
    spec:
      # The API server gives the keys for the workers' tokens only to those who have an account.
      automountServiceAccountToken: {{ not (empty .Values.workers.tokenAudience) }}
      {{- with .Values.nodes.serviceAccount }}
      serviceAccountName: {{ . | quote }}
      {{- end }}
      {{- include "quorate.pod" (list . (omit .Values.nodes "affinity")) | nindent 6 }}
      # A node needs up to 25 s to stop: 5 s in preStop, 10 s for requests in progress, and 10 s for
      # the replica.
      terminationGracePeriodSeconds: 40
      {{- $affinity := deepCopy (.Values.nodes.affinity | default dict) }}
      {{- if not .Values.nodes.shareHosts }}
      {{- $labels := include "quorate.labels" (list . "node") | fromYaml }}
      {{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $labels) }}
      {{- $anti := $affinity.podAntiAffinity | default dict }}
      {{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
      {{- $_ := set $affinity "podAntiAffinity" (set $anti $required (append (get $anti $required | default list) $apart)) }}
      {{- end }}
      {{- with $affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.nodes.zones }}
          labelSelector:
            matchLabels: {{- include "quorate.labels" (list . "node") | nindent 14 }}
      containers:
        - name: node
          image: {{ .Values.image }}
          {{- if .Values.nodes.stopped }}
          # No node runs, so the pod is never ready. Process 1 would ignore SIGTERM without a handler.
          command: [python, -Ic, "import signal; signal.signal(signal.SIGTERM, lambda *_: 0); signal.pause()"]
          {{- else }}
          args: [node]
          {{- end }}
          {{- include "quorate.container" . | nindent 10 }}
          env:
            - name: QUORATE_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- $settings := dict
              "QUORATE_CLUSTER" (include "quorate.members" .)
              "QUORATE_RAFT_BIND" "0.0.0.0:7600"
              "QUORATE_HTTP" "0.0.0.0:5000"
              "QUORATE_DATA" "/data/node"
              "QUORATE_SECOND_SECRET_FILE" "/secret/second"
              "QUORATE_SECRET_FILE" "/secret/cluster" }}
            {{- if .Values.nodes.diskBytesMax }}
            {{- $_ := set $settings "QUORATE_DISK_BYTES_MAX" .Values.nodes.diskBytesMax }}
            {{- else if .Values.nodes.shareHosts }}
            {{- $_ := set $settings "QUORATE_DISK_BYTES_MAX" (printf "%d%%" (div 80 (max 1 .Values.nodes.replicas))) }}
            {{- end }}
            {{- with .Values.clusterName }}
            {{- $_ := set $settings "QUORATE_CLUSTER_NAME" . }}
            {{- end }}
            {{- if .Values.allowOpenPort }}
            {{- $_ := set $settings "QUORATE_ALLOW_OPEN_PORT" "1" }}
            {{- else if $tokens }}
            {{- $_ := set $settings "QUORATE_TOKENS_FILE" "/tokens/tokens.toml" }}
            {{- /* The node ignores this token. It is for the commands of `kubectl exec`. */}}
            {{- $_ := set $settings "QUORATE_TOKEN" (dict "secretKeyRef" (dict "name" $tokens "key" "admin" "optional" true)) }}
            {{- end }}
            {{- if .Values.httpsSecret }}
            {{- $_ := set $settings "QUORATE_HTTP_TLS_CERT" "/https/tls.crt" }}
            {{- $_ := set $settings "QUORATE_HTTP_TLS_KEY" "/https/tls.key" }}
            {{- $_ := set $settings "QUORATE_CA_FILE" "/https/ca.crt" }}
            {{- end }}
            {{- range $key, $value := merge (deepCopy .Values.nodes.env) $settings }}
            - name: {{ $key | quote }}
              {{- include "quorate.variable" $value | nindent 14 }}
            {{- end }}
          {{- with .Values.nodes.envSecret }}
          envFrom:
            - secretRef: {name: {{ . | quote }}}
          {{- end }}
          ports:
            - {name: http, containerPort: 5000}
            - {name: raft, containerPort: 7600}
          resources: {{- toYaml .Values.nodes.resources | nindent 12 }}
          {{- if not .Values.nodes.stopped }}
          # A node answers /livez while it still loads its tasks.
          startupProbe:
            httpGet: {path: /livez, port: http{{ if .Values.httpsSecret }}, scheme: HTTPS{{ end }}}
            periodSeconds: 2
            failureThreshold: 60
          # Kill a node only if it has not answered for a minute. A slow disk alone is no reason.
          livenessProbe:
            httpGet: {path: /livez, port: http{{ if .Values.httpsSecret }}, scheme: HTTPS{{ end }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          {{- end }}
          readinessProbe:
            httpGet: {path: /readyz, port: http{{ if .Values.httpsSecret }}, scheme: HTTPS{{ end }}}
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
            {{- if $tokens }}
            - {name: tokens, mountPath: /tokens, readOnly: true}
            {{- end }}
            {{- if .Values.httpsSecret }}
            - {name: https, mountPath: /https, readOnly: true}
            {{- end }}
            {{- with .Values.nodes.volumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: secret
          secret: {secretName: {{ .Values.secret }}, defaultMode: 0440}
        - name: tmp
          emptyDir: {sizeLimit: 100Mi}
        {{- with $tokens }}
        - name: tokens
          secret:
            secretName: {{ . }}
            defaultMode: 0440
            items:
              - {key: tokens.toml, path: tokens.toml}
              {{- range $.Values.tokensFiles }}
              - {key: {{ . | quote }}, path: {{ . | quote }}}
              {{- end }}
        {{- end }}
        {{- with .Values.httpsSecret }}
        - name: https
          secret: {secretName: {{ . }}, defaultMode: 0440}
        {{- end }}
        {{- with .Values.nodes.volumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.nodes.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: {storage: {{ include "quorate.text" .Values.nodes.storage }}}
---
# Gives each node a name, such as {{ $name }}-0.{{ $name }}-nodes, even before it is ready.
# Nodes become ready only after they have connected to each other.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "quorate.labels" (list . "node") | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "quorate.labels" (list . "node") | nindent 4 }}
  ports:
    - {name: http, port: 5000, targetPort: http}
    - {name: raft, port: 7600, targetPort: raft}
---
# One address for clients. It leads to any node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "quorate.labels" (list . "node") | nindent 4 }}
spec:
  selector: {{- include "quorate.labels" (list . "node") | nindent 4 }}
  ports:
    - {name: http, port: 5000, targetPort: http}
---
# When hosts are drained or nodes are updated, only one node may stop at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "quorate.labels" (list . "node") | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "quorate.labels" (list . "node") | nindent 6 }}
