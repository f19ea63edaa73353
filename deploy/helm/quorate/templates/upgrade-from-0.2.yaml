{{- /*
The chart of 0.2.0 used Kubernetes' rolling update, whose default settings belong to no field
manager. Server-side apply cannot remove them, so this hook does, before the strategy changes.
*/}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- if dig "spec" "updateStrategy" "rollingUpdate" false $installed }}
{{- $name := printf "%s-prepare" .Release.Name }}
{{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  annotations: {{ toJson $hook }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  annotations: {{ toJson $hook }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ .Release.Name | quote }}]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  annotations: {{ toJson $hook }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  annotations: {{ toJson (merge (dict "helm.sh/hook-weight" "1") $hook) }}
spec:
  template:
    spec:
      serviceAccountName: {{ $name }}
      restartPolicy: Never
      {{- include "quorate.rolloutPod" . | nindent 6 }}
      containers:
        - {{ include "quorate.rollout" (list . "prepare") | indent 10 | trim }}
{{- end }}
