{{- range $component, $own := include "quorate.workers" . | fromJson }}
{{- $drain := include "quorate.option" (list $own "drain-seconds") }}
{{- $grace := int $own.terminationGracePeriodSeconds }}
{{- $settings := dict "QUORATE_URL" (include "quorate.urls" $) "QUORATE_LIVENESS_FILE" "/tmp/quorate-liveness" }}
{{- if and $grace (not $drain) }}
{{- $drain = sub $grace 15 | max 20 }}
{{- $_ := set $settings "QUORATE_DRAIN_SECONDS" $drain }}
{{- end }}
---
# The workers. They need only the HTTP addresses of the nodes, and keep nothing on disk.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $.Release.Name }}-{{ $component }}
  labels: {{- include "quorate.labels" (list $ $component) | nindent 4 }}
spec:
  {{- if $.Values.workers.stopped }}
  replicas: 0
  {{- else if not $own.autoscaling.enabled }}
  replicas: {{ $own.replicas }}
  {{- end }}
  selector:
    matchLabels: {{- include "quorate.labels" (list $ $component) | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "quorate.labels" (list $ $component) | nindent 8 }}
        quorate-client: "true"
      {{- include "quorate.podMetadata" $own }}
    spec:
      automountServiceAccountToken: false
      {{- with $own.serviceAccount }}
      serviceAccountName: {{ . | quote }}
      {{- end }}
      {{- include "quorate.pod" (list $ $own) | nindent 6 }}
      # QUORATE_DRAIN_SECONDS ({{ $drain | default 20 }}) plus 15 s, in which the worker returns unfinished tasks.
      terminationGracePeriodSeconds: {{ max 35 $grace (float64 $drain | ceil | add 15) }}
      containers:
        - name: worker
          image: {{ $own.image | default $.Values.image }}
          {{- if not (or $own.command $own.args) }}
          args: [worker]
          {{- end }}
          {{- range $field := list "command" "args" }}
          {{- with get $own $field }}
          {{ $field }}:
            {{- range . }}
            - {{ include "quorate.text" . | quote }}
            {{- end }}
          {{- end }}
          {{- end }}
          {{- include "quorate.container" . | nindent 10 }}
          env:
            {{- if $own.tokenAudience }}
            - name: QUORATE_TOKEN_FILE
              value: /token/token
            {{- else if $.Values.tokensSecret }}
            - name: QUORATE_TOKEN
              valueFrom: {secretKeyRef: {name: {{ $.Values.tokensSecret }}, key: worker}}
            {{- end }}
            {{- if $.Values.httpsSecret }}
            {{- $_ := set $settings "QUORATE_CA_FILE" "/https/ca.crt" }}
            {{- end }}
            {{- $env := merge ($own.env | default dict) $settings }}
            {{- range $key, $value := $env }}
            - name: {{ $key | quote }}
              {{- include "quorate.variable" $value | nindent 14 }}
            {{- end }}
          {{- with $own.envSecret }}
          envFrom:
            - secretRef: {name: {{ . | quote }}}
          {{- end }}
          resources: {{- toYaml $own.resources | nindent 12 }}
          {{- if kindIs "map" $own.livenessProbe }}
          livenessProbe: {{- toYaml $own.livenessProbe | nindent 12 }}
          {{- else if ne (toString $own.livenessProbe) "false" }}
          # The file is locked only while the worker is frozen. Such a worker ignores SIGTERM.
          livenessProbe:
            exec:
              command:
                - python3
                - -ISc
                - import fcntl, sys; fcntl.flock(open(sys.argv[1], "a"), fcntl.LOCK_EX | fcntl.LOCK_NB)
                - {{ quote $env.QUORATE_LIVENESS_FILE }}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 3
            terminationGracePeriodSeconds: 5
          {{- end }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            {{- if $own.tokenAudience }}
            - {name: token, mountPath: /token, readOnly: true}
            {{- end }}
            {{- if $.Values.httpsSecret }}
            - {name: https, mountPath: /https, readOnly: true}
            {{- end }}
            {{- with $own.volumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: tmp
          emptyDir: {}
        {{- with $own.tokenAudience }}
        {{- if not (and $.Values.tokensSecret $own.serviceAccount) }}
        {{- fail "workers.tokenAudience needs tokensSecret and workers.serviceAccount" }}
        {{- end }}
        - name: token
          projected:
            sources:
              - serviceAccountToken: {path: token, audience: {{ . | quote }}, expirationSeconds: 3600}
        {{- end }}
        {{- with $.Values.httpsSecret }}
        - name: https
          secret:
            secretName: {{ . }}
            items: [{key: ca.crt, path: ca.crt}]
        {{- end }}
        {{- with $own.volumes }}{{ toYaml . | nindent 8 }}{{ end }}
{{- end }}
