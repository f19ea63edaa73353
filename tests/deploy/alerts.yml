# Tests of deploy/alerts.yml, for `promtool test rules`. Two nodes report the same tasks.
rule_files: [../../deploy/alerts.yml]
evaluation_interval: 1m

tests:
  - name: a sound cluster raises no alert
    interval: 1m
    input_series:
      - {series: 'up{job="quorate", instance="a"}', values: "1x90"}
      - {series: 'quorate_has_quorum{instance="a"}', values: "1x90"}
      - {series: 'quorate_term{instance="a"}', values: "1 2x89"}
      - {series: 'quorate_commit_index{instance="a"}', values: "20000+100x90"}
      - {series: 'quorate_applied_index{instance="a"}', values: "19900+100x90"}
      - {series: 'quorate_clock_error_seconds{instance="a"}', values: "-0.4x90"}
      - {series: 'quorate_awaited_members{instance="a"}', values: "0x90"}
      - {series: 'quorate_maintenance{instance="a"}', values: "0x90"}
      - {series: 'quorate_refused_types{instance="a"}', values: "0x90"}
      - {series: 'quorate_lost_backups{instance="a"}', values: "0x90"}
      - {series: 'quorate_damaged_files_total{instance="a"}', values: "1x90"}
      - {series: 'quorate_log_sync_duration_seconds_sum{instance="a"}', values: "0+6x90"}
      - {series: 'quorate_log_sync_duration_seconds_count{instance="a"}', values: "0+600x90"}
      - {series: 'quorate_disk_too_slow{instance="a"}', values: "0x90"}
      - {series: 'quorate_slow_disk_transfers_total{instance="a"}', values: "0 1x89"}
      - {series: 'quorate_state_bytes{instance="a"}', values: "60x90"}
      - {series: 'quorate_tasks_evicted_total{instance="a"}', values: "4x90"}
      - {series: 'quorate_unfinished_stored_bytes{instance="a"}', values: "70x90"}
      - {series: 'quorate_unfinished_stored_max_bytes{instance="a"}', values: "100x90"}
      - {series: 'quorate_disk_bytes{instance="a"}', values: "90x90"}
      - {series: 'quorate_disk_max_bytes{instance="a"}', values: "100x90"}
      - {series: 'quorate_cluster_disk_max_bytes{instance="a"}', values: "103x90"}
      - {series: 'quorate_idempotency_keys{instance="a"}', values: "60x90"}
      - {series: 'quorate_idempotency_keys_max{instance="a"}', values: "100x90"}
      - {series: 'quorate_idempotency_key_bytes{instance="a"}', values: "40x90"}
      - {series: 'quorate_state_max_bytes{instance="a"}', values: "100x90"}
      - {series: 'quorate_problems_total{instance="a", code="overloaded"}', values: "5x90"}
      - {series: 'quorate_problems_total{instance="a", code="not_found"}', values: "0+9x90"}
      - {series: 'quorate_workers_active{instance="a"}', values: "2x90"}
      - {series: 'quorate_queue_oldest_seconds{instance="a", queue="mail"}', values: "20x90"}
      - {series: 'quorate_queue_oldest_seconds{instance="a", queue="held"}', values: "0+60x90"}
      - {series: 'quorate_queue_paused{instance="a", queue="mail"}', values: "0x90"}
      - {series: 'quorate_queue_paused{instance="a", queue="held"}', values: "1x90"}
      - {series: 'quorate_queue_tasks{instance="a", queue="mail", status="pending"}', values: "50x90"}
      - {series: 'quorate_queue_tasks{instance="b", queue="mail", status="pending"}', values: "50x90"}
      - {series: 'quorate_queue_length_max{instance="a", queue="mail"}', values: "100x90"}
      - {series: 'quorate_dead_letters_total{instance="a"}', values: "3x90"}
      - {series: 'quorate_events_total{instance="a", kind="completed"}', values: "0+9x90"}
      - {series: 'quorate_worker_slots_blocked{instance="a"}', values: "0x90"}
      - {series: 'quorate_task_attempts_total{instance="a", type="mail", outcome="failed"}', values: "0+4x90"}
      - {series: 'quorate_task_run_duration_seconds_count{instance="a", type="mail"}', values: "0+10x90"}
      - {series: 'quorate_schedule_moments_total{instance="a", outcome="submitted"}', values: "0+1x90"}
      - {series: 'quorate_schedule_moments_total{instance="a", outcome="missed"}', values: "2x90"}
    promql_expr_test:
      - {expr: 'ALERTS', eval_time: 80m, exp_samples: []}

  - name: every alert is raised once, however many nodes report it
    interval: 1m
    input_series:
      - {series: 'up{job="quorate", instance="a"}', values: "0x30"}
      - {series: 'quorate_has_quorum{instance="a"}', values: "0x30"}
      - {series: 'quorate_term{instance="a"}', values: "1+1x30"}
      - {series: 'quorate_term{instance="b"}', values: "1+1x30"}
      - {series: 'quorate_commit_index{instance="a"}', values: "50000x30"}
      - {series: 'quorate_applied_index{instance="a"}', values: "50000x30"}
      - {series: 'quorate_applied_index{instance="b"}', values: "100x30"}
      - {series: 'quorate_clock_error_seconds{instance="a"}', values: "-90x30"}
      - {series: 'quorate_awaited_members{instance="a"}', values: "1x30"}
      - {series: 'quorate_maintenance{instance="a"}', values: "1x30"}
      - {series: 'quorate_refused_types{instance="a"}', values: "1x30"}
      - {series: 'quorate_lost_backups{instance="a"}', values: "1x30"}
      - {series: 'quorate_missing_bodies{instance="a"}', values: "1x30"}
      - {series: 'quorate_upkeep_failures_total{instance="a"}', values: "0+1x30"}
      - {series: 'quorate_damaged_files_total{instance="a"}', values: "0x10 1x20"}
      - {series: 'quorate_log_sync_duration_seconds_sum{instance="a"}', values: "0+60x30"}
      - {series: 'quorate_log_sync_duration_seconds_count{instance="a"}', values: "0+600x30"}
      - {series: 'quorate_disk_too_slow{instance="a"}', values: "1x30"}
      - {series: 'quorate_slow_disk_transfers_total{instance="a"}', values: "0x20 1x9"}
      - {series: 'quorate_state_bytes{instance="a"}', values: "80x30"}
      - {series: 'quorate_tasks_evicted_total{instance="a"}', values: "0+1x30"}
      - {series: 'quorate_unfinished_stored_bytes{instance="a"}', values: "90x30"}
      - {series: 'quorate_unfinished_stored_max_bytes{instance="a"}', values: "100x30"}
      - {series: 'quorate_disk_bytes{instance="a"}', values: "110x30"}
      - {series: 'quorate_disk_max_bytes{instance="a"}', values: "100x30"}
      - {series: 'quorate_cluster_disk_max_bytes{instance="a"}', values: "140x30"}
      - {series: 'quorate_idempotency_keys{instance="a"}', values: "80x30"}
      - {series: 'quorate_idempotency_keys_max{instance="a"}', values: "100x30"}
      - {series: 'quorate_idempotency_key_bytes{instance="a"}', values: "60x30"}
      - {series: 'quorate_state_max_bytes{instance="a"}', values: "100x30"}
      - {series: 'quorate_state_bytes{instance="b"}', values: "80x30"}
      - {series: 'quorate_state_max_bytes{instance="b"}', values: "100x30"}
      - {series: 'quorate_problems_total{instance="a", code="overloaded"}', values: "0+5x30"}
      - {series: 'quorate_backup_failing{instance="a"}', values: "1x30"}
      - {series: 'quorate_backup_failing{instance="b"}', values: "0x20 1x3 0x6"}
      - {series: 'quorate_backup_age_seconds{instance="a"}', values: "7300+60x30"}
      - {series: 'quorate_backup_interval_seconds{instance="a"}', values: "3600x30"}
      - {series: 'quorate_backup_age_seconds{instance="b"}', values: "3700+60x30"}
      - {series: 'quorate_backup_interval_seconds{instance="b"}', values: "3600x30"}
      - {series: 'quorate_workers_active{instance="a"}', values: "0x30"}
      - {series: 'quorate_workers_active{instance="b"}', values: "0x30"}
      - {series: 'quorate_task_attempts_total{instance="a", type="mail", outcome="failed"}', values: "0+6x30"}
      - {series: 'quorate_task_attempts_total{instance="b", type="mail", outcome="failed"}', values: "0+6x30"}
      - {series: 'quorate_task_run_duration_seconds_count{instance="a", type="mail"}', values: "0+10x30"}
      - {series: 'quorate_task_run_duration_seconds_count{instance="b", type="mail"}', values: "0+10x30"}
      - {series: 'quorate_queue_oldest_seconds{instance="a", queue="mail"}', values: "900x30"}
      - {series: 'quorate_queue_oldest_seconds{instance="b", queue="mail"}', values: "900x30"}
      - {series: 'quorate_queue_paused{instance="a", queue="mail"}', values: "0x30"}
      - {series: 'quorate_queue_tasks{instance="a", queue="mail", status="pending"}', values: "90x30"}
      - {series: 'quorate_queue_tasks{instance="b", queue="mail", status="pending"}', values: "90x30"}
      - {series: 'quorate_queue_length_max{instance="a", queue="mail"}', values: "100x30"}
      - {series: 'quorate_queue_length_max{instance="b", queue="mail"}', values: "100x30"}
      - {series: 'quorate_dead_letters_total{instance="a"}', values: "0+1x30"}
      - {series: 'quorate_dead_letters_total{instance="b"}', values: "0+1x30"}
      - {series: 'quorate_worker_slots_blocked{instance="a"}', values: "3x30"}
      - {series: 'quorate_schedule_moments_total{instance="a", outcome="missed"}', values: "0+1x30"}
      - {series: 'quorate_schedule_moments_total{instance="a", outcome="skipped"}', values: "0+1x30"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="QuorateNoQuorum"}', value: 1}
          - {labels: '{alertname="QuorateNodeDown"}', value: 1}
          - {labels: '{alertname="QuorateManyElections"}', value: 1}
          - {labels: '{alertname="QuorateNodeBehind"}', value: 1}
          - {labels: '{alertname="QuorateNodeDoesNotVote"}', value: 1}
          - {labels: '{alertname="QuorateInMaintenance"}', value: 1}
          - {labels: '{alertname="QuorateTypeRefused"}', value: 1}
          - {labels: '{alertname="QuorateTasksLost"}', value: 1}
          - {labels: '{alertname="QuorateBodiesMissing"}', value: 1}
          - {labels: '{alertname="QuorateUpkeepFails"}', value: 1}
          - {labels: '{alertname="QuorateDiskDamaged"}', value: 1}
          - {labels: '{alertname="QuorateClockWrong"}', value: 1}
          - {labels: '{alertname="QuorateDiskSlow"}', value: 1}
          - {labels: '{alertname="QuorateDiskTooSlow"}', value: 1}
          - {labels: '{alertname="QuorateLeaderDiskSlow"}', value: 1}
          - {labels: '{alertname="QuorateMemoryNearlyFull"}', value: 1}
          - {labels: '{alertname="QuorateDiskNearlyFull"}', value: 1}
          - {labels: '{alertname="QuorateDiskOverQuota"}', value: 1}
          - {labels: '{alertname="QuorateNodeTooSmall"}', value: 1}
          - {labels: '{alertname="QuorateTasksEvicted"}', value: 1}
          - {labels: '{alertname="QuorateManyIdempotencyKeys"}', value: 1}
          - {labels: '{alertname="QuorateRequestsRefused"}', value: 1}
          - {labels: '{alertname="QuorateBackupFailing"}', value: 1}
          - {labels: '{alertname="QuorateBackupOld"}', value: 1}
          - {labels: '{alertname="QuorateNoWorkers"}', value: 1}
          - {labels: '{alertname="QuorateTasksWaitLong"}', value: 1}
          - {labels: '{alertname="QuorateTasksFail"}', value: 1}
          - {labels: '{alertname="QuorateAttemptsFail"}', value: 1}
          - {labels: '{alertname="QuorateQueueNearlyFull"}', value: 1}
          - {labels: '{alertname="QuorateSlotsBlocked"}', value: 1}
          - {labels: '{alertname="QuorateScheduleWithoutTask"}', value: 1}
    alert_rule_test:
      - alertname: QuorateClockWrong
        eval_time: 25m
        exp_alerts:
          - exp_labels: {instance: a, severity: warning}
            exp_annotations: {summary: "The clock of a is off by 1m 30s"}
      - alertname: QuorateTasksWaitLong
        eval_time: 25m
        exp_alerts:
          - exp_labels: {queue: mail, severity: warning}
            exp_annotations: {summary: "A task has waited in the queue mail for 15m 0s"}
