{{/*
The values of each kind of workers, as JSON, by its component: `worker`, and `worker-NAME` for
each entry of `extraWorkers`. `set` is used because `merge` ignores 0 and false.
*/}}
{{- define "quorate.workers" -}}
{{- $usual := set (deepCopy .Values.workers) "autoscaling" (deepCopy .Values.autoscaling) }}
{{- range $key, $value := .Values.workers.autoscaling }}{{ $_ := set $usual.autoscaling $key $value }}{{ end }}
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
{{- if and $own.terminationGracePeriodSeconds (not ($own.env).QUORATE_DRAIN_SECONDS) }}
{{- $_ := unset $env "QUORATE_DRAIN_SECONDS" }}
{{- end }}
{{- $_ := set $kind "env" $env }}
{{- range $option := list "queues" "slots" "workers" "drain-seconds" }}
{{- $meant := include "quorate.option" (list $own $option) }}
{{- if and $meant (ne $meant (include "quorate.option" (list $kind $option))) }}
{{- fail (printf "extraWorkers.%s inherits --%s, which would override its env: give it args of its own" $name $option) }}
{{- end }}
{{- if and $meant (has $option (list "slots" "workers")) }}{{ $_ := unset $scaling "tasksPerWorker" }}{{ end }}
{{- end }}
{{- $_ := set $scaling "queue" (include "quorate.option" (list $kind "queues")) }}
{{- if and (hasKey $own "replicas") (not $own.autoscaling) }}{{ $_ := set $scaling "enabled" false }}{{ end }}
{{- $known = list "enabled" "idleSeconds" "max" "min" "queue" "tasksPerWorker" }}
{{- range $key, $value := $own.autoscaling }}
{{- if not (has $key $known) }}
{{- fail (printf "extraWorkers.%s.autoscaling.%s is unknown: use %s" $name $key (join ", " $known)) }}
{{- end }}
{{- $_ := set $scaling $key $value }}
{{- end }}
{{- if and $scaling.enabled (not $scaling.queue) }}
{{- fail (printf "extraWorkers.%s needs env.QUORATE_QUEUES or autoscaling.queue to be scaled" $name) }}
{{- end }}
{{- toJson $kind }}
{{- end }}

{{/* An option of `quorate worker`, from a kind's command or its `env`: call with (list $kind "slots"). */}}
{{- define "quorate.option" -}}
{{- $kind := index . 0 }}{{ $name := index . 1 }}{{ $words := "" }}
{{- range concat ($kind.command | default list) ($kind.args | default list) }}
{{- $words = print $words " " (include "quorate.text" .) }}
{{- end }}
{{- $given := regexFind (printf " --%s[= ][^ $]+" $name) $words | trimPrefix (print " --" $name) | trimAll "= '\"" }}
{{- $variable := $name | replace "workers" "worker-processes" | replace "-" "_" | upper }}
{{- $value := get ($kind.env | default dict) (print "QUORATE_" $variable) }}
{{- if $given }}{{ $given }}{{ else if not (kindIs "map" $value) }}{{ include "quorate.text" $value }}{{ end }}
{{- end }}
