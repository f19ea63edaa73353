# Alert rules for Prometheus. docs/operating/alerts.md says what each alert means and what to do.
#
# Metrics of tasks, queues and workers are the same on every node, so `max by` counts them once.
# The label `quorate_cluster` is the nodes' --cluster-name. It keeps several clusters apart.
groups:
  - name: quorate-cluster
    rules:
      - alert: QuorateClusterDown
        # A pod that has left the discovery has no `up`. So take the cluster of each node's last answer.
        expr: >-
          group by (quorate_cluster) (topk by (job, instance) (1,
          timestamp(quorate_node_info) or max_over_time(timestamp(quorate_node_info)[1d:15s])))
          unless on (quorate_cluster) quorate_has_quorum == 1
          or absent(last_over_time(quorate_node_info[1d]))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}No node answers that has a quorum: the cluster neither accepts nor starts tasks"
      - alert: QuorateNoQuorum
        expr: quorate_has_quorum == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}{{ $labels.instance }} sees no majority of nodes, and accepts no tasks"
      - alert: QuorateNodeDown
        # `up` lacks the cluster's name, so it is taken from the node's last answers.
        expr: >-
          max without (node_id, version) (last_over_time(quorate_node_info[1d]))
          and on (job, instance) up{job="quorate"} == 0
          or on (job, instance) up{job="quorate"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}{{ $labels.instance }} does not answer"
      - alert: QuorateMemberUnreachable
        expr: min by (quorate_cluster, member) (quorate_member_reachable) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}Another node cannot reach the member {{ $labels.member }}"
      - alert: QuorateNodeHalted
        expr: quorate_halted > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}{{ $labels.instance }} has halted at a log entry that raises an exception"
      - alert: QuorateNodeDiverged
        expr: quorate_diverged > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}{{ $labels.instance }} is out of service, because a majority contradicts its state"
      - alert: QuorateNodesDisagree
        expr: quorate_disputed > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}The nodes have different states, and {{ $labels.instance }} finds no majority"
      - alert: QuorateBugRecorded
        expr: quorate_evidence_files > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}{{ $labels.instance }} has kept the evidence of a bug in its data directory"
      - alert: QuorateManyElections
        expr: max by (quorate_cluster) (changes(quorate_term[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}The leader has changed more than three times in 15 minutes"
      - alert: QuorateNodeBehind
        expr: >-
          max by (quorate_cluster) (quorate_commit_index)
          - on (quorate_cluster) group_right quorate_applied_index > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}{{ $labels.instance }} is {{ $value }} log entries behind"
      - alert: QuorateNodeDoesNotVote
        expr: quorate_awaited_members > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}{{ $labels.instance }} has an older copy of its data, and waits for another member"
      - alert: QuorateInMaintenance
        expr: max by (quorate_cluster) (quorate_maintenance) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}The cluster is in maintenance mode, and neither accepts nor starts tasks"
      - alert: QuorateTypeRefused
        expr: max by (quorate_cluster) (quorate_refused_types) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}An operator has refused {{ $value }} task types"
      - alert: QuorateTasksLost
        expr: quorate_lost_backups > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}{{ $labels.instance }} has saved tasks that the cluster has lost"
      - alert: QuorateBodiesMissing
        expr: quorate_missing_bodies > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}{{ $labels.instance }} lacks the data of tasks, and cannot fetch it"
      - alert: QuorateUpkeepFails
        expr: increase(quorate_upkeep_failures_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}{{ $labels.instance }} fails at work that it does by itself; see its log"
      - alert: QuorateDiskDamaged
        expr: increase(quorate_damaged_files_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}{{ $labels.instance }} has found a damaged file"
      - alert: QuorateClockWrong
        expr: abs(quorate_clock_error_seconds) > 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}"
      - alert: QuorateDiskSlow
        expr: >-
          rate(quorate_log_sync_duration_seconds_sum[5m])
          / rate(quorate_log_sync_duration_seconds_count[5m]) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} to sync a write"
      - alert: QuorateDiskTooSlow
        expr: max_over_time(quorate_disk_too_slow[1m]) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}The disk of {{ $labels.instance }} is too slow for the node to serve requests"
      - alert: QuorateLeaderDiskSlow
        expr: increase(quorate_slow_disk_transfers_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}{{ $labels.instance }} transferred the leadership because its disk is slow"
      - alert: QuorateMemoryNearlyFull
        expr: max by (quorate_cluster) (quorate_unfinished_bytes / quorate_unfinished_max_bytes) > 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}Unfinished tasks and dead letters use {{ $value | humanizePercentage }} of their memory"
      - alert: QuorateDiskNearlyFull
        expr: max by (quorate_cluster) (quorate_unfinished_stored_bytes / quorate_unfinished_stored_max_bytes) > 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}Unfinished tasks and dead letters use {{ $value | humanizePercentage }} of their disk space"
      - alert: QuorateDeadLettersFillCluster
        expr: >-
          max by (quorate_cluster) (quorate_dead_letter_stored_bytes / quorate_unfinished_stored_max_bytes) > 0.5
          or max by (quorate_cluster) (quorate_dead_letter_bytes / quorate_unfinished_max_bytes) > 0.5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}Dead letters take {{ $value | humanizePercentage }} of the space for unfinished tasks"
      - alert: QuorateDiskOverQuota
        expr: quorate_disk_bytes / quorate_disk_max_bytes > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}The files of {{ $labels.instance }} take {{ $value | humanizePercentage }} of its disk quota"
      - alert: QuorateNodeTooSmall
        expr: >-
          quorate_disk_max_bytes / quorate_cluster_disk_max_bytes < 0.95
          or quorate_memory_max_bytes / quorate_state_max_bytes < 0.95
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}{{ $labels.instance }} has room for only {{ $value | humanizePercentage }} of the cluster's quota"
      - alert: QuorateDiskSpaceLow
        expr: >-
          quorate_disk_free_bytes < 0.1 * quorate_disk_max_bytes
          and quorate_disk_free_bytes < quorate_disk_max_bytes - quorate_disk_bytes
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}The disk of {{ $labels.instance }} has only {{ $value | humanize1024 }}B free"
      - alert: QuorateTasksEvicted
        expr: max by (quorate_cluster) (increase(quorate_tasks_evicted_total[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}Finished tasks are removed before their retention is over"
      - alert: QuorateManyIdempotencyKeys
        expr: >-
          max by (quorate_cluster) (quorate_idempotency_keys / quorate_idempotency_keys_max) > 0.7
          or max by (quorate_cluster) (quorate_idempotency_key_bytes / quorate_state_max_bytes) > 0.5
          or max by (quorate_cluster) (quorate_archive_bytes{kind="keys"} / ignoring (kind) quorate_unfinished_stored_max_bytes) > 0.5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}Idempotency keys are close to filling the cluster"
      - alert: QuorateClusterFull
        expr: >-
          sum by (quorate_cluster) (increase(quorate_problems_total{code=~"cluster_full|idempotency_full"}[5m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}The cluster is full, and refuses new tasks"
      - alert: QuorateRequestsRefused
        expr: rate(quorate_problems_total{code=~"overloaded|connections_full|queue_full|cluster_full|idempotency_full"}[5m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}{{ $labels.instance }} refuses requests with {{ $labels.code }}"
      - alert: QuorateBackupFailing
        expr: quorate_backup_failing > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}The backups of {{ $labels.instance }} fail, or are incomplete"
      - alert: QuorateBackupOld
        expr: quorate_backup_age_seconds > 2 * quorate_backup_interval_seconds
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}The newest backup of {{ $labels.instance }} is {{ $value | humanizeDuration }} old"
      - alert: QuorateCertificateExpires
        expr: quorate_certificate_remaining_seconds < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}--{{ $labels.option }} of {{ $labels.instance }} has {{ $value | humanizeDuration }} left"
      - alert: QuorateTokenExpires
        expr: min by (quorate_cluster, token) (quorate_token_remaining_seconds) < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}The token {{ $labels.token }} has {{ $value | humanizeDuration }} left"

  - name: quorate-tasks
    rules:
      - alert: QuorateNoWorkers
        expr: >-
          max by (quorate_cluster) (quorate_workers_active) == 0
          and (max by (quorate_cluster) (quorate_queue_wanted_slots) > 0
          or max by (quorate_cluster) (quorate_queue_tasks{queue="_other", status="pending"}) > 0)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}Tasks could start, but no worker is connected"
      - alert: QuorateQueueWithoutWorkers
        expr: >-
          max by (quorate_cluster, queue) (quorate_queue_worker_slots) == 0
          and max by (quorate_cluster, queue) (quorate_queue_missing_slots) > 0
          and on (quorate_cluster) quorate_workers_active > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}Tasks could start in the queue {{ $labels.queue }}, but its workers are gone or blocked"
      - alert: QuorateTasksWaitLong
        expr: >-
          max by (quorate_cluster, queue) (quorate_queue_oldest_seconds) > 300
          unless max by (quorate_cluster, queue) (quorate_queue_paused) == 1
          unless max by (quorate_cluster, queue) (quorate_queue_missing_slots) == 0
          unless max by (quorate_cluster, queue) (quorate_work_problems{kind="backlog", level="notice"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}A task has waited in the queue {{ $labels.queue }} for {{ $value | humanizeDuration }}"
      - alert: QuorateTasksFail
        expr: max by (quorate_cluster, type) (quorate_recent_dead_letters) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}Tasks of {{ $labels.type }} have failed permanently in the last ten minutes"
      - alert: QuorateTasksPaused
        expr: max by (quorate_cluster, queue, type) (quorate_paused_tasks) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}{{ $value }} tasks of {{ $labels.type }} in the queue {{ $labels.queue }} are paused, and wait for a resume"
      - alert: QuorateChildrenFailed
        expr: max by (quorate_cluster, type) (quorate_symptoms{kind="failed_children"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}{{ $value }} children of the type {{ $labels.type }} have failed, and their workflows have not completed"
      - alert: QuorateTasksExpire
        expr: max by (quorate_cluster, type) (quorate_symptoms{kind="expired_tasks"}) > 0
        labels: {severity: info}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}{{ $value }} tasks of {{ $labels.type }} expired in the last hour"
      - alert: QuorateAttemptsFail
        # Polling with `Retry` counts as failed attempts too, but only as a notice among the problems.
        expr: >-
          max by (quorate_cluster, type) (rate(quorate_task_attempts_total{outcome="failed"}[10m]))
          / max by (quorate_cluster, type) (rate(quorate_task_run_duration_seconds_count[10m])) > 0.5
          and (max by (quorate_cluster, type) (max_over_time(quorate_work_problems{kind="failing_tasks", level!="notice"}[10m])) > 0
          or max by (quorate_cluster, type) (quorate_task_attempts_total)
          and on (quorate_cluster) max_over_time(quorate_work_problems{kind="failing_tasks", level!="notice", type="_other"}[10m]) > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}{{ $value | humanizePercentage }} of the attempts of {{ $labels.type }} fail"
      - alert: QuorateStartsRefused
        expr: max by (quorate_cluster, type, code_version) (increase(quorate_task_starts_refused_total[3m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}Workers of the version '{{ $labels.code_version }}' keep refusing tasks of {{ $labels.type }}"
      - alert: QuorateQueueNearlyFull
        expr: max by (quorate_cluster, queue) (quorate_queue_length / quorate_queue_length_max) > 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}The queue {{ $labels.queue }} has {{ $value | humanizePercentage }} of its maximum length"
      - alert: QuorateSlotsBlocked
        # A worker restarts to end such handlers, and is then blocked again.
        expr: max by (quorate_cluster, type) (max_over_time(quorate_work_problems{kind="blocked_slots"}[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}Handlers of {{ $labels.type }} do not stop, and block slots of workers"
      - alert: QuorateWorkIsStuck
        expr: >-
          max by (quorate_cluster, kind, queue, type) (
          quorate_work_problems{kind=~"crashing_tasks|failing_tasks|failing_worker|no_worker", level="error"}
          or quorate_work_problems{kind=~"backlog|skipped_occurrences", level="warning"}
          or quorate_work_problems{kind=~"stalled|long_runs|slow_runs|repeating_tasks|unread_signals|held_key|small_limit|unknown_limit|unapplied|full_cluster"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}Tasks of {{ $labels.type }} in the queue {{ $labels.queue }} have the problem {{ $labels.kind }}"
      - alert: QuorateScheduleWithoutTask
        expr: max by (quorate_cluster) (increase(quorate_schedule_moments_total{outcome!="submitted"}[1h])) > 0
        labels: {severity: info}
        annotations:
          summary: "{{ with $labels.quorate_cluster }}[{{ . }}] {{ end }}A schedule was due in the last hour, but submitted no task"
