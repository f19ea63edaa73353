{{- if (.Values.podMonitor).enabled -}}
# Lets the Prometheus Operator scrape every node, with the labels that deploy/alerts.yml needs.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
  {{- $labels := include "quorate.labels" (list . "node") | fromYaml }}
  labels: {{- include "quorate.strings" (merge dict (.Values.podMonitor.labels | default dict) $labels) | nindent 4 }}
spec:
  selector:
    matchLabels: {{- toYaml $labels | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      interval: 15s
      scheme: {{ include "quorate.scheme" . }}
      {{- with .Values.httpsSecret }}
      tlsConfig:
        serverName: {{ $.Release.Name }}.{{ $.Release.Namespace }}
        ca: {secret: {name: {{ quote . }}, key: ca.crt}}
      {{- end }}
      {{- with .Values.tokensSecret }}
      authorization:
        credentials: {name: {{ quote . }}, key: autoscaler}
      {{- end }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: quorate}
        # A pod's address changes with each restart.
        - action: replace
          targetLabel: instance
          sourceLabels: [__meta_kubernetes_pod_name, __meta_kubernetes_namespace]
          separator: .
      metricRelabelings:
        # Without names, one cluster would hide the outage of another.
        - action: replace
          targetLabel: quorate_cluster
          sourceLabels: [quorate_cluster]
          regex: ^$
          replacement: {{ .Release.Name }}.{{ .Release.Namespace }}
{{- end }}
