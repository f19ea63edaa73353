# The workers. They need only the HTTP addresses of the nodes, and keep nothing on disk.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: quorate-worker
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/component: worker
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: quorate
      app.kubernetes.io/component: worker
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate
        app.kubernetes.io/instance: quorate
        app.kubernetes.io/component: worker
        quorate-client: "true"
    spec:
      automountServiceAccountToken: false
      # Otherwise Kubernetes sets variables such as QUORATE_PORT, which Quorate reads as settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # QUORATE_DRAIN_SECONDS (20) plus 15 s, in which the worker returns unfinished tasks.
      terminationGracePeriodSeconds: 35
      containers:
        - name: worker
          image: quorate:local
          args: [worker]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          env:
            - name: QUORATE_TOKEN
              valueFrom: {secretKeyRef: {name: quorate-tokens, key: worker}}
            - name: "QUORATE_LIVENESS_FILE"
              value: "/tmp/quorate-liveness"
            - name: "QUORATE_URL"
              value: "http://quorate-0.quorate-nodes:5000,http://quorate-1.quorate-nodes:5000,http://quorate-2.quorate-nodes:5000"
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 256Mi
          # The file is locked only while the worker is frozen. Such a worker ignores SIGTERM.
          livenessProbe:
            exec:
              command:
                - python3
                - -ISc
                - import fcntl, sys; fcntl.flock(open(sys.argv[1], "a"), fcntl.LOCK_EX | fcntl.LOCK_NB)
                - "/tmp/quorate-liveness"
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 3
            terminationGracePeriodSeconds: 5
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tmp
          emptyDir: {}
