{{/*
The values of each kind of workers, as JSON, by its component: `worker`, and `worker-NAME` for
each entry of `extraWorkers`. `set` is used because `merge` ignores 0 and false.
*/}}
{{- define "quorate.workers" -}}
{{- $usual := set (deepCopy .Values.workers) "autoscaling" .Values.autoscaling }}
{{- $kinds := dict "worker" $usual }}
{{- range $name, $own := .Values.extraWorkers }}
{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,28}[a-z0-9])?$" (toString $name)) }}
{{- fail (printf "extraWorkers must be a map whose names have up to 30 of a-z, 0-9 and -, and begin with a letter, not %s" (toJson $name)) }}
{{- end }}
{{- if not (kindIs "invalid" $own) }}
{{- $kind := include "quorate.extraWorker" (list $name $own $usual) | fromJson }}
{{- $_ := set $kinds (print "worker-" $name) $kind }}
{{- end }}
{{- end }}
{{- toJson $kinds }}
{{- end }}

{{/* One entry of `extraWorkers` with what it inherits: call with (list $name $own $usual). */}}
{{- define "quorate.extraWorker" -}}
{{- $name := index . 0 }}{{ $own := index . 1 }}{{ $kind := deepCopy (index . 2) }}
{{- $known := list "affinity" "args" "autoscaling" "command" "env" "envSecret" "image" "livenessProbe"
  "nodeSelector" "podAnnotations" "podLabels" "priorityClassName" "replicas" "resources" "serviceAccount"
  "terminationGracePeriodSeconds" "tokenAudience" "tolerations" "volumeMounts" "volumes" }}
{{- range $key, $value := omit $own "env" "autoscaling" }}
{{- if not (has $key $known) }}
{{- fail (printf "extraWorkers.%s.%s is unknown: use %s" $name $key (join ", " $known)) }}
{{- end }}
{{- $_ := set $kind $key $value }}
{{- end }}
{{- $env := $kind.env | default dict }}{{ $scaling := $kind.autoscaling }}
{{- range $key, $value := $own.env }}{{ $_ := set $env $key $value }}{{ end }}
{{- $_ := set $scaling "queue" $env.QUORATE_QUEUES }}
{{- if or ($own.env).QUORATE_SLOTS ($own.env).QUORATE_WORKER_PROCESSES }}
{{- $_ := set $scaling "tasksPerWorker" (mul ($env.QUORATE_SLOTS | default 4) ($env.QUORATE_WORKER_PROCESSES | default 1)) }}
{{- end }}
{{- if hasKey $own "replicas" }}{{ $_ := set $scaling "enabled" false }}{{ end }}
{{- range $key, $value := $own.autoscaling }}{{ $_ := set $scaling $key $value }}{{ end }}
{{- if and $scaling.enabled (not $scaling.queue) }}
{{- fail (printf "extraWorkers.%s needs env.QUORATE_QUEUES or autoscaling.queue to be scaled" $name) }}
{{- end }}
{{- toJson (set $kind "env" $env) }}
{{- end }}

{{/* The seconds of a graceful shutdown that the values of one kind set. Empty if they set none. */}}
{{- define "quorate.drain" -}}
{{- $words := include "quorate.text" (list .command .args) }}
{{- $option := regexFind "--drain-seconds[=, ][^, ]+" $words | trimPrefix "--drain-seconds" | trimAll "=, " }}
{{- with $option | default (include "quorate.text" (.env).QUORATE_DRAIN_SECONDS) }}
{{- float64 . | ceil | int }}
{{- end }}
{{- end }}
