{{- if .Values.autoscaling.enabled -}}
{{- $name := .Release.Name -}}
{{- $url := printf "%s://%s.%s:5000" (include "quorate.scheme" .) $name .Release.Namespace -}}
{{- $queue := printf "%s/queues/%s" $url (include "quorate.text" .Values.autoscaling.queue) -}}
# Scales the workers by the number of tasks in a queue. Needs KEDA 2.12 or newer (https://keda.sh).
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: {{ $name }}-worker
  labels: {{- include "quorate.labels" (list . "worker") | nindent 4 }}
spec:
  scaleTargetRef:
    name: {{ $name }}-worker
  minReplicaCount: {{ .Values.autoscaling.min }}
  maxReplicaCount: {{ .Values.autoscaling.max }}
  advanced:
    scalingModifiers:
      # Running tasks count too. Otherwise workers would be stopped as soon as nothing waits.
      formula: waiting + running
      target: {{ .Values.autoscaling.tasksPerWorker | quote }}
  triggers:
    - type: metrics-api
      name: waiting
      metadata:
        url: {{ $queue }}
        valueLocation: depth.pending
        targetValue: {{ .Values.autoscaling.tasksPerWorker | quote }}
        {{- if .Values.tokensSecret }}
        authMode: bearer
      authenticationRef: {name: {{ $name }}-autoscaler}
        {{- end }}
    - type: metrics-api
      name: running
      metadata:
        url: {{ $queue }}
        valueLocation: depth.processing
        targetValue: {{ .Values.autoscaling.tasksPerWorker | quote }}
        {{- if .Values.tokensSecret }}
        authMode: bearer
      authenticationRef: {name: {{ $name }}-autoscaler}
        {{- end }}
{{- with .Values.tokensSecret }}
---
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: {{ $name }}-autoscaler
spec:
  secretTargetRef:
    - {parameter: token, name: {{ . }}, key: autoscaler}
{{- end }}
{{- end }}
