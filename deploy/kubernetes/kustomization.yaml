# `kubectl apply -k deploy/kubernetes` installs a cluster: docs/operating/kubernetes.md has the steps.
# The other files here are the Helm chart, rendered by scripts/kubernetes-manifests.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: quorate
resources:
  - nodes.yaml
  - rollout.yaml
  - network-policy.yaml
  - workers.yaml
  # - autoscaling.yaml # Needs KEDA. Then remove `replicas` from workers.yaml.
images:
  # Your registry's name for the image, and its version.
  - name: quorate
    newName: quorate
    newTag: local
