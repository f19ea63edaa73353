{{- $name := .Release.Name -}}
{{- $url := printf "%s://%s.%s:5000" (include "quorate.scheme" .) $name .Release.Namespace -}}
{{- $isScaled := false }}
{{- range $component, $own := include "quorate.workers" . | fromJson }}
{{- $scaling := $own.autoscaling }}
{{- if and $scaling.enabled (not $.Values.workers.stopped) }}
{{- $isScaled = true }}
{{- if gt (int $scaling.min) (int $scaling.max) }}
{{- fail (printf "autoscaling.min of %s is %v, which is above its max of %v" $component $scaling.min $scaling.max) }}
{{- end }}
{{- if and (kindIs "map" ($own.env).QUORATE_QUEUES) (not $scaling.queue) }}
{{- fail "set autoscaling.queue, because the chart cannot read QUORATE_QUEUES from a valueFrom" }}
{{- end }}
{{- $slots := include "quorate.option" (list $own "slots") | default 4 }}
{{- $target := $scaling.tasksPerWorker | default (include "quorate.option" (list $own "workers") | max 1 | mul $slots) }}
{{- $served := include "quorate.option" (list $own "queues") | default "default" }}
{{- $queues := include "quorate.text" $scaling.queue | default $served | nospace | splitList "," | uniq -}}
{{- $fields := list "wanted_slots" -}}
{{- $reachesZero := not (int $scaling.min) }}
---
# Scales the workers by the slots that a queue wants. Needs KEDA 2.12 or newer (https://keda.sh).
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: {{ $name }}-{{ $component }}
  labels: {{- include "quorate.labels" (list $ $component) | nindent 4 }}
spec:
  scaleTargetRef:
    name: {{ $name }}-{{ $component }}
  minReplicaCount: {{ $scaling.min }}
  maxReplicaCount: {{ $scaling.max }}
  {{- if $reachesZero }}
  pollingInterval: 5
  cooldownPeriod: {{ dig "idleSeconds" 300 $scaling | int }}
  {{- end }}
  advanced:
    scalingModifiers:
      # Kubernetes ignores differences of up to a tenth. Without the factor, it would not notice
      # that busy workers are too few for a rate, which lets only one more task start at a time.
      {{- $wanted := printf "int((%s) * 1.1)" (include "quorate.sum" (list "wanted_slots" $queues)) }}
      {{- if $reachesZero }}
      {{- $fields = append $fields "completed_per_second" }}
      # Short tasks begin and end between two polls, so completed ones keep the last worker.
      formula: float(max({{ $wanted }}, min({{ include "quorate.sum" (list "completed_per_second" $queues) }}, 1)))
      {{- else }}
      formula: float({{ $wanted }})
      {{- end }}
      target: {{ $target | quote }}
  triggers:
    {{- range $i, $queue := $queues }}
    {{- range $field := $fields }}
    - type: metrics-api
      name: {{ $field }}_{{ $i }}
      metadata:
        url: {{ $url }}/queues/{{ required "autoscaling.queue must name a queue" $queue }}
        valueLocation: {{ $field }}
        targetValue: {{ $target | quote }}
        {{- if $.Values.tokensSecret }}
        authMode: bearer
      authenticationRef: {name: {{ $name }}-autoscaler}
        {{- end }}
    {{- end }}
    {{- end }}
{{- end }}
{{- end }}
{{- with and $isScaled .Values.tokensSecret }}
---
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: {{ $name }}-autoscaler
  labels: {{- include "quorate.labels" (list $ "worker") | nindent 4 }}
spec:
  secretTargetRef:
    - {parameter: token, name: {{ . }}, key: autoscaler}
{{- end }}
