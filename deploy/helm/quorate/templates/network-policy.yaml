# Who may connect to the nodes. This policy has no effect if the network plugin ignores policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "quorate.labels" (list . "node") | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "quorate.labels" (list . "node") | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Nodes connect to each other over HTTP too, because the dashboard of each node shows all nodes.
    - from:
        - podSelector:
            matchLabels: {{- include "quorate.labels" (list . "node") | nindent 14 }}
      ports:
        - port: raft
        - port: http
    # HTTP: pods with this label, in this namespace or in another one that has the label too.
    - from:
        - podSelector:
            matchLabels: {quorate-client: "true"}
        - namespaceSelector:
            matchLabels: {quorate-client: "true"}
          podSelector:
            matchLabels: {quorate-client: "true"}
        # KEDA, which scales the workers. The add-on of AKS is in kube-system.
        - namespaceSelector:
            matchExpressions:
              - key: kubernetes.io/metadata.name
                operator: In
                values: {{ (.Values.networkPolicy).kedaNamespaces | default (list "keda" "kube-system") | toJson }}
          podSelector:
            matchLabels: {app: keda-operator}
        {{- if (.Values.podMonitor).enabled }}
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: {{ .Values.podMonitor.prometheusNamespace | default "monitoring" | quote }}}
          podSelector:
            matchExpressions:
              - {key: app.kubernetes.io/name, operator: In, values: [prometheus, prometheus-agent]}
        {{- end }}
        {{- with (.Values.networkPolicy).from }}{{ toYaml . | nindent 8 }}{{ end }}
      ports:
        - port: http
