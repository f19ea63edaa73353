# Who may connect to the nodes. This policy has no effect if the network plugin ignores policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: quorate
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/component: node
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: quorate
      app.kubernetes.io/component: node
  policyTypes: [Ingress]
  ingress:
    # Nodes connect to each other over HTTP too, because the dashboard of each node shows all nodes.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: quorate
              app.kubernetes.io/instance: quorate
              app.kubernetes.io/component: node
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
                values: ["keda","kube-system"]
          podSelector:
            matchLabels: {app: keda-operator}
      ports:
        - port: http
