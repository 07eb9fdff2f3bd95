# Alerts for Prometheus. Each has its page of what to do in docs/monitoring.md.
# While no manager leads, most series are missing. That is no recovery: hence keep_firing_for, which
# needs Prometheus 2.42.
groups:
  - name: orch
    rules:
      - alert: OrchNoLeader
        expr: max(orch_has_leader) == 0 or absent(orch_has_leader)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No manager leads, or none can be scraped. What runs goes on, and nothing can be changed.
          runbook: docs/monitoring.md#orchnoleader
      - alert: OrchManagerDown
        expr: min by (manager) (orch_manager_up) == 0
        for: 2m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: Manager {{ $labels.manager }} does not answer the others.
          runbook: docs/monitoring.md#orchmanagerdown
      - alert: OrchManagerDiskHangs
        expr: orch_disk_hangs == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: The disk of manager {{ $labels.instance }} does not answer.
          runbook: docs/monitoring.md#orchmanagerdiskhangs
      - alert: OrchManagerDiskFull
        expr: orch_disk_full == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: The disk of manager {{ $labels.instance }} is nearly full.
          runbook: docs/monitoring.md#orchmanagerdiskfull
      - alert: OrchElections
        expr: max(changes(orch_raft_term[15m])) > 3
        labels: { severity: warning }
        annotations:
          summary: The managers elected {{ $value }} leaders within 15 minutes.
          runbook: docs/monitoring.md#orchelections
      - alert: OrchNodeDown
        expr: max by (node) (orch_node_up) == 0 unless max by (node) (orch_node_is_workstation) == 1
        for: 5m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: Node {{ $labels.node }} does not answer.
          runbook: docs/monitoring.md#orchnodedown
      - alert: OrchEngineDown
        expr: max by (node) (orch_node_engine_up) == 0 and max by (node) (orch_node_up) == 1
        for: 2m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: The container engine of node {{ $labels.node }} does not answer.
          runbook: docs/monitoring.md#orchenginedown
      - alert: OrchNodeProblem
        expr: max by (node) (orch_node_problems) > 0 and max by (node) (orch_node_up) == 1
        for: 5m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: Node {{ $labels.node }} reports a problem.
          runbook: docs/monitoring.md#orchnodeproblem
      - alert: OrchServiceDown
        expr: max by (service) (orch_service_replicas_ready) == 0 and max by (service) (orch_service_replicas_wanted) > 0
        for: 1m
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: No replica of service {{ $labels.service }} is healthy.
          runbook: docs/monitoring.md#orchservicedown
      - alert: OrchServiceDegraded
        expr: max by (service) (orch_service_replicas_ready) < max by (service) (orch_service_replicas_wanted)
        for: 10m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: Only {{ $value }} replicas of service {{ $labels.service }} are healthy.
          runbook: docs/monitoring.md#orchservicedegraded
      - alert: OrchCrashLoop
        expr: (max by (service, slot) (increase(orch_task_restarts_total[15m])) >= 5 or max by (service, slot) (avg_over_time(orch_task_crash_loop[5m])) > 0.5) and on (service, slot) (orch_task_restarts_total > 0 or orch_task_crash_loop > 0)
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: Replica {{ $labels.service }}.{{ $labels.slot }} ends again and again.
          runbook: docs/monitoring.md#orchcrashloop
      - alert: OrchOutOfMemory
        # Of a task that is new, the first scrape may count the kill already: nothing increases then.
        expr: max by (service, slot) ((orch_task_out_of_memory == 1 and increase(orch_task_restarts_total[15m]) > 0) or (orch_task_out_of_memory == 1 unless on (task) last_over_time(orch_task_out_of_memory[15m] offset 15m)))
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: Replica {{ $labels.service }}.{{ $labels.slot }} was killed for memory.
          runbook: docs/monitoring.md#orchoutofmemory
      - alert: OrchReleaseStuck
        expr: max by (service) (orch_service_release_state{state="paused"}) == 1
        for: 5m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: The newest release of service {{ $labels.service }} stopped and waits for somebody.
          runbook: docs/monitoring.md#orchreleasestuck
      - alert: OrchAuthorityExpires
        expr: min(orch_authority_expiry_timestamp_seconds) - time() < 90 * 86400
        labels: { severity: warning }
        annotations:
          summary: The cluster's certificate authority ends within 90 days.
          runbook: docs/monitoring.md#orchauthorityexpires
      - alert: OrchBackupOld
        expr: max(orch_backup_scheduled) == 1 and time() - max(orch_backup_timestamp_seconds) > 2 * 86400
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: The managers have written no backup of their state for two days.
          runbook: docs/monitoring.md#orchbackupold
      - alert: OrchVolumeBackupFailed
        expr: max by (volume) (orch_volume_backup_failed) > 0
        for: 1h
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: Backups of volume {{ $labels.volume }} fail, are suspended, or fail their verification.
          runbook: docs/monitoring.md#orchvolumebackupfailed
      - alert: OrchCronFailed
        expr: max by (cron) (orch_cron_failed) > 0
        for: 5m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: The last run of cron {{ $labels.cron }} has failed, was missed or does not end.
          runbook: docs/monitoring.md#orchcronfailed
      - alert: OrchChangesAreSlow
        expr: histogram_quantile(0.9, sum by (le) (rate(orch_change_duration_seconds_bucket[10m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: One of ten changes takes more than a second.
          runbook: docs/monitoring.md#orchchangesareslow
  # Of the metrics of nodes.
  - name: orch-nodes
    rules:
      - alert: OrchRequestsFail
        expr: sum by (service) (rate(orch_requests_total{code=~"5.+"}[5m])) / sum by (service) (rate(orch_requests_total[5m])) > 0.05 unless on (service) orch_service_replicas_wanted == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Of 100 requests to service {{ $labels.service }} more than 5 end with a server error.
          runbook: docs/monitoring.md#orchrequestsfail
      - alert: OrchSlowAnswers
        # Between two bounds of the histogram, such as 2.5 and 10, a quantile is only a guess.
        expr: histogram_quantile(0.9, sum by (service, le) (rate(orch_request_duration_seconds_bucket[10m]))) > 2.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: One of ten answers of service {{ $labels.service }} takes more than 2.5 seconds to begin.
          runbook: docs/monitoring.md#orchslowanswers
      - alert: OrchMemoryNearLimit
        expr: max by (service, slot) (orch_task_memory_bytes / orch_task_memory_limit_bytes) > 0.95
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Replica {{ $labels.service }}.{{ $labels.slot }} uses more than 95 % of its memory limit.
          runbook: docs/monitoring.md#orchmemorynearlimit
      - alert: OrchThrottled
        # Uses periods because throttled seconds are summed over cores
        # (tests/upstream/docker-throttled-time-outruns-the-clock.sh).
        expr: max by (service, slot) (rate(orch_task_cpu_throttled_periods_total[10m]) / rate(orch_task_cpu_periods_total[10m])) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Replica {{ $labels.service }}.{{ $labels.slot }} reaches its CPU limit in a quarter of the periods in which it runs.
          runbook: docs/monitoring.md#orchthrottled
      - alert: OrchNodeCertificateExpires
        expr: orch_certificate_expiry_timestamp_seconds - time() < 3 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: The certificate of node {{ $labels.instance }} ends within 3 days, and its agent did not renew it.
          runbook: docs/monitoring.md#orchnodecertificateexpires
