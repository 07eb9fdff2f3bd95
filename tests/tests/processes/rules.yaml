# For `promtool test rules`: when the rules of deploy/prometheus fire, and when they end.
rule_files: [../../../deploy/prometheus/orch.rules.yaml]
evaluation_interval: 1m
tests:
  - name: a JVM that dies after 20 s each time is seen running by most scrapes
    interval: 1m
    input_series:
      - { series: 'orch_task_restarts_total{service="web",slot="1"}', values: 0+1x20 20+0x30 }
      - { series: 'orch_task_crash_loop{service="web",slot="1"}', values: 0+0x50 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="OrchCrashLoop",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ value: 1 }]
      - { expr: 'ALERTS{alertname="OrchCrashLoop"}', eval_time: 45m }
  - name: a service that was removed does not crash any more
    interval: 1m
    input_series:
      - { series: 'orch_task_restarts_total{service="web",slot="1"}', values: 0+2x5 stale }
      - { series: 'orch_task_crash_loop{service="web",slot="1"}', values: 1+0x5 stale }
    promql_expr_test:
      - { expr: 'ALERTS{alertname="OrchCrashLoop"}', eval_time: 8m }
  - name: nor does one whose release has mended it
    interval: 1m
    input_series:
      - { series: 'orch_task_restarts_total{service="web",slot="1"}', values: 0+2x5 0+0x20 }
      - { series: 'orch_task_crash_loop{service="web",slot="1"}', values: 1+0x5 0+0x20 }
    promql_expr_test:
      - { expr: 'ALERTS{alertname="OrchCrashLoop"}', eval_time: 8m }
  - name: requests to a service that was scaled to 0 are no fault
    interval: 1m
    input_series:
      - { series: 'orch_requests_total{service="off",code="503"}', values: 0+60x20 }
      - { series: 'orch_requests_total{service="web",code="503"}', values: 0+60x20 }
      - { series: 'orch_service_replicas_wanted{service="off"}', values: 0+0x20 }
    promql_expr_test:
      - expr: count by (service) (ALERTS{alertname="OrchRequestsFail",alertstate="firing"})
        eval_time: 15m
        exp_samples: [{ labels: '{service="web"}', value: 1 }]
  - name: many threads that are seldom throttled are no fault
    interval: 1m
    input_series:
      - { series: 'orch_task_cpu_periods_total{service="jvm",slot="1"}', values: 0+600x30 }
      - { series: 'orch_task_cpu_throttled_periods_total{service="jvm",slot="1"}', values: 0+12x30 }
      - { series: 'orch_task_cpu_throttled_seconds_total{service="jvm",slot="1"}', values: 0+19x30 }
      - { series: 'orch_task_cpu_periods_total{service="web",slot="1"}', values: 0+600x30 }
      - { series: 'orch_task_cpu_throttled_periods_total{service="web",slot="1"}', values: 0+300x30 }
    promql_expr_test:
      - expr: count by (service) (ALERTS{alertname="OrchThrottled",alertstate="firing"})
        eval_time: 25m
        exp_samples: [{ labels: '{service="web"}', value: 1 }]
  - name: one kill for memory is told, and not for ever
    interval: 1m
    input_series:
      - { series: 'orch_task_restarts_total{service="web",slot="1"}', values: 0+0x5 1+0x40 }
      - { series: 'orch_task_out_of_memory{service="web",slot="1"}', values: 0+0x5 1+0x40 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="OrchOutOfMemory",alertstate="firing"})
        eval_time: 8m
        exp_samples: [{ value: 1 }]
      - { expr: 'ALERTS{alertname="OrchOutOfMemory"}', eval_time: 40m }
  - name: so is one before the first scrape of its task, but not again by the next leader
    interval: 1m
    input_series:
      - { series: 'orch_task_restarts_total{task="a",instance="m1"}', values: _x5 1+0x30 stale }
      - { series: 'orch_task_out_of_memory{task="a",instance="m1"}', values: _x5 1+0x30 stale }
      - { series: 'orch_task_restarts_total{task="a",instance="m2"}', values: _x38 1+0x30 }
      - { series: 'orch_task_out_of_memory{task="a",instance="m2"}', values: _x38 1+0x30 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="OrchOutOfMemory",alertstate="firing"})
        eval_time: 8m
        exp_samples: [{ value: 1 }]
      - { expr: 'count_over_time(ALERTS{alertname="OrchOutOfMemory"}[35m])', eval_time: 60m }
  - name: a disk that stays full is told of, and not one that a snapshot made room on
    interval: 1m
    input_series:
      - { series: 'orch_disk_full{instance="m1"}', values: 0 1+0x10 }
      - { series: 'orch_disk_full{instance="m2"}', values: 0 1 0+0x9 }
    promql_expr_test:
      - expr: count(count_over_time(ALERTS{alertname="OrchManagerDiskFull",alertstate="firing"}[10m]))
        eval_time: 10m
        exp_samples: [{ value: 1 }]
  - name: backups that never worked, and managers of which none answers
    interval: 1m
    input_series:
      - { series: orch_backup_scheduled, values: 1+0x30 }
      # The test's time begins at 0.
      - { series: orch_backup_timestamp_seconds, values: -200000+0x30 }
    promql_expr_test:
      - expr: count(ALERTS{alertname=~"OrchBackupOld|OrchNoLeader",alertstate="firing"})
        eval_time: 20m
        exp_samples: [{ value: 2 }]
  - name: a minute without a leader ends no alert
    interval: 1m
    input_series:
      - { series: 'orch_node_up{node="n1"}', values: 0+0x9 stale 0+0x5 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="OrchNodeDown",alertstate="firing"})
        eval_time: 11m
        exp_samples: [{ value: 1 }]
