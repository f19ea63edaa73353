# Updates the nodes: it replaces a healthy pod only while all others are ready.
{{- $name := printf "%s-rollout" .Release.Name }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- include "quorate.labels" (list . "rollout") | nindent 4 }}
spec:
  {{- /* Stopped nodes need no rollout. A new pod then starts them, and is ready when they are. */}}
  replicas: {{ if .Values.nodes.stopped }}0{{ else }}1{{ end }}
  progressDeadlineSeconds: 3600
  selector:
    matchLabels: {{- include "quorate.labels" (list . "rollout") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "quorate.labels" (list . "rollout") | nindent 8 }}
      {{- include "quorate.podMetadata" (dict "podLabels" (.Values.rollout).podLabels) }}
      annotations:
        {{- with (.Values.rollout).podAnnotations }}{{ include "quorate.strings" . | nindent 8 }}{{ end }}
        # Each change of the nodes starts a new pod here, which is ready when they are up to date.
        # So `kubectl rollout status` and `helm upgrade --wait` wait for the nodes.
        checksum/nodes: {{ include (print .Template.BasePath "/nodes.yaml") . | sha256sum }}
    spec:
      serviceAccountName: {{ $name }}
      {{- include "quorate.rolloutPod" . | nindent 6 }}
      containers:
        - {{ include "quorate.rollout" . | indent 10 | trim }}
          env:
            - name: PROBE_HOST
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: PROBE_PORT
              value: "8080"
          readinessProbe:
            tcpSocket: {port: 8080}
            periodSeconds: 5
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "quorate.labels" (list . "rollout") | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{- include "quorate.labels" (list . "rollout") | nindent 4 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ .Release.Name | quote }}]
    verbs: [get]
  {{- $pods := list }}
  {{- range $i := until (int (max 5 .Values.nodes.replicas)) }}
  {{- $pods = append $pods (printf "%s-%d" $.Release.Name $i) }}
  {{- end }}
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [{{ join ", " $pods }}]
    verbs: [get, delete]
  - apiGroups: [""]
    resources: [pods/eviction]
    resourceNames: [{{ join ", " $pods }}]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "quorate.labels" (list . "rollout") | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
