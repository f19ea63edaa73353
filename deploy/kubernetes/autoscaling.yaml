# Scales the workers by the slots that a queue wants. Needs KEDA 2.12 or newer (https://keda.sh).
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: quorate-worker
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/component: worker
spec:
  scaleTargetRef:
    name: quorate-worker
  minReplicaCount: 1
  maxReplicaCount: 20
  advanced:
    scalingModifiers:
      # Kubernetes ignores differences of up to a tenth. Without the factor, it would not notice
      # that busy workers are too few for a rate, which lets only one more task start at a time.
      formula: float(int((wanted_slots_0) * 1.1))
      target: "4"
  triggers:
    - type: metrics-api
      name: wanted_slots_0
      metadata:
        url: http://quorate.quorate:5000/queues/default
        valueLocation: wanted_slots
        targetValue: "4"
        authMode: bearer
      authenticationRef: {name: quorate-autoscaler}
---
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: quorate-autoscaler
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/component: worker
spec:
  secretTargetRef:
    - {parameter: token, name: quorate-tokens, key: autoscaler}
