{{/* Labels that select the pods of one part: call with (list $ "node"). */}}
{{- define "quorate.labels" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ (index . 0).Release.Name }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end }}

{{/* Every node with its Raft address. */}}
{{- define "quorate.members" -}}
{{- $name := .Release.Name }}
{{- range $i := until (int .Values.nodes.replicas) }}
{{- if $i }},{{ end }}{{ $name }}-{{ $i }}={{ $name }}-{{ $i }}.{{ $name }}-nodes:7600
{{- end }}
{{- end }}

{{/* The HTTP addresses of all nodes. */}}
{{- define "quorate.urls" -}}
{{- $name := .Release.Name }}
{{- range $i := until (int .Values.nodes.replicas) }}
{{- if $i }},{{ end }}{{ include "quorate.scheme" $ }}://{{ $name }}-{{ $i }}.{{ $name }}-nodes:5000
{{- end }}
{{- end }}

{{- define "quorate.scheme" -}}
{{ if .Values.httpsSecret }}https{{ else }}http{{ end }}
{{- end }}

{{/*
A value as the user wrote it. Helm reads every number in a values file as a float, and would print
1000000000 as 1e+09. The items of a list are separated by commas.
*/}}
{{- define "quorate.text" -}}
{{- if kindIs "float64" . }}{{ toJson . }}
{{- else if kindIs "slice" . }}
{{- range $i, $item := . }}{{ if $i }},{{ end }}{{ include "quorate.text" $item }}{{ end }}
{{- else if not (kindIs "invalid" .) }}{{ . }}
{{- end }}
{{- end }}

{{/* The value of an environment variable. A map has `valueFrom`, or its content. */}}
{{- define "quorate.variable" -}}
{{- if kindIs "map" . }}valueFrom: {{ .valueFrom | default . | toJson }}
{{- else }}value: {{ include "quorate.text" . | quote }}
{{- end }}
{{- end }}

{{/* The sum of one field's triggers, in KEDA's formula: call with (list "wanted_slots" $queues). */}}
{{- define "quorate.sum" -}}
{{- range $i, $_ := index . 1 }}{{ if $i }} + {{ end }}{{ index $ 0 }}_{{ $i }}{{ end }}
{{- end }}

{{/* A map of labels or annotations. Kubernetes takes only strings there. */}}
{{- define "quorate.strings" -}}
{{- $strings := dict }}
{{- range $key, $value := . }}{{ $_ := set $strings $key (include "quorate.text" $value) }}{{ end }}
{{- toYaml $strings }}
{{- end }}

{{/* What all pods have: no privileges, and the user's choice of hosts. Call with (list $ .Values.nodes). */}}
{{- define "quorate.pod" -}}
{{- $own := index . 1 -}}
# Otherwise Kubernetes sets variables such as QUORATE_PORT, which Quorate reads as settings.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with (index . 0).Values.imagePullSecrets }}
imagePullSecrets:
  {{- range ternary . (list .) (kindIs "slice" .) }}
  - name: {{ if kindIs "map" . }}{{ quote .name }}{{ else }}{{ quote . }}{{ end }}
  {{- end }}
{{- end }}
{{- with $own.nodeSelector }}
nodeSelector: {{- include "quorate.strings" . | nindent 2 }}
{{- end }}
{{- range $field := list "tolerations" "affinity" "priorityClassName" }}
{{- with get $own $field }}
{{ toYaml (dict $field .) }}
{{- end }}
{{- end }}
{{- end }}

{{/* The pods that update the nodes may run wherever the nodes may. */}}
{{- define "quorate.rolloutPod" -}}
{{- $own := pick .Values.nodes "nodeSelector" "tolerations" "priorityClassName" }}
{{- $_ := set $own "affinity" (pick (.Values.nodes.affinity | default dict) "nodeAffinity") }}
{{- include "quorate.pod" (list . $own) }}
{{- end }}

{{/* The user's labels and annotations of a pod: call with .Values.nodes, after the chart's labels. */}}
{{- define "quorate.podMetadata" -}}
{{- with omit (.podLabels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" "quorate-client" }}
        {{- include "quorate.strings" . | nindent 8 }}
{{- end }}
{{- with .podAnnotations }}
      annotations: {{- include "quorate.strings" . | nindent 8 }}
{{- end }}
{{- end }}

{{- define "quorate.container" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The container that runs files/rollout.py. */}}
{{- define "quorate.rollout" -}}
name: rollout
image: {{ .Values.image }}
command:
  - python
  - -Ic
  - |
    {{- .Files.Get "files/rollout.py" | trim | nindent 4 }}
args: [{{ .Release.Name | quote }}]
resources:
  requests: {cpu: 10m, memory: 32Mi}
  limits: {memory: 64Mi}
{{ include "quorate.container" . }}
{{- end }}
