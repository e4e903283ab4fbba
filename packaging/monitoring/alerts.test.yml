# promtool test rules packaging/monitoring/alerts.test.yml
# Each check lists all alerts that fire at that time, or that have fired so far.
rule_files: [alerts.yml]
tests:
  - name: all targets disappear
    interval: 1m
    input_series:
      - {series: 'up{job="gamekeeper", instance="0"}', values: 1x5 stale}
      - {series: 'quorum_size{job="gamekeeper", instance="0"}', values: 3x5 stale}
      - {series: 'leader_uptime{job="gamekeeper", instance="0"}', values: 1x5 stale}
    promql_expr_test:
      - {eval_time: 5m, expr: 'count_over_time(ALERTS{alertstate="firing"}[2d])', exp_samples: []}
      - eval_time: 8m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="GamekeeperWithoutLeader"}', value: 1}
      - eval_time: 3h
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="GamekeeperWithoutLeader"}', value: 1}
  - name: the last server stops after the quorum is lost
    interval: 1m
    input_series:
      - {series: 'up{job="gamekeeper", instance="0"}', values: 1x10 0x30}
      - {series: 'quorum_size{job="gamekeeper", instance="0"}', values: 3x10 stale}
    promql_expr_test:
      - eval_time: 5m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="GamekeeperWithoutLeader"}', value: 1}
      - eval_time: 30m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="GamekeeperDown"}', value: 1}
          - {labels: '{alertname="GamekeeperWithoutLeader"}', value: 1}
  - name: a standalone server
    interval: 1m
    input_series:
      - {series: 'up{job="gamekeeper", instance="0"}', values: 1x10 0x30}
      - {series: 'quorum_size{job="gamekeeper", instance="0"}', values: 1x10 stale}
    promql_expr_test:
      - {eval_time: 10m, expr: 'count_over_time(ALERTS{alertstate="firing"}[2d])', exp_samples: []}
      - eval_time: 30m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="GamekeeperDown"}', value: 1}
          - {labels: '{alertname="GamekeeperWithoutLeader"}', value: 1}
  - name: only an observer of a single voter remains
    interval: 1m
    input_series:
      - {series: 'up{job="gamekeeper", instance="0"}', values: 0x10}
      - {series: 'up{job="gamekeeper", instance="1"}', values: 1x10}
      - {series: 'quorum_size{job="gamekeeper", instance="1"}', values: 1x10}
    promql_expr_test:
      - eval_time: 10m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="GamekeeperDown"}', value: 1}
          - {labels: '{alertname="GamekeeperWithoutLeader"}', value: 1}
  - name: three rollouts in a row
    interval: 1m
    input_series:
      - {series: 'leader_uptime{job="gamekeeper", instance="0"}', values: 1x120}
      - {series: 'up{job="gamekeeper", instance="0"}', values: 1x40 0 0 1 1 0 0 1 1 0 0 1 1 1x67}
      - {series: 'uptime{job="gamekeeper", instance="0"}', values: 9000000+60000x40 stale _ 1000 61000 stale _ 1000 61000 stale _ 1000 61000 121000+60000x67}
      - {series: 'process_start_time_seconds{job="gamekeeper", instance="0"}', values: 0x40 stale _ 1 1 stale _ 2 2 stale _ 3x69}
      - {series: 'looking_count{job="gamekeeper", instance="0"}', values: 1x39 3 stale _ 1 3 stale _ 1 3 stale _ 1 3 3x67}
      - {series: 'quorum_size{job="gamekeeper", instance="0"}', values: 3x120}
      - {series: 'synced_followers{job="gamekeeper", instance="0"}', values: 2x40 1 1 1 2 1 1 1 2 1 1 1 2 2x67}
    promql_expr_test:
      - {eval_time: 2h, expr: 'count_over_time(ALERTS{alertstate="firing"}[2d])', exp_samples: []}
  - name: elections without restarts
    interval: 1m
    input_series:
      - {series: 'leader_uptime{job="gamekeeper", instance="0"}', values: 1x60}
      - {series: 'uptime{job="gamekeeper", instance="0"}', values: 9000000+60000x60}
      - {series: 'looking_count{job="gamekeeper", instance="0"}', values: 1x30 2+1x30}
    promql_expr_test:
      - {eval_time: 30m, expr: 'count_over_time(ALERTS{alertstate="firing"}[2d])', exp_samples: []}
      - eval_time: 45m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="GamekeeperElections"}', value: 1}
  - name: a crash loop
    interval: 1m
    input_series:
      - {series: 'leader_uptime{job="gamekeeper", instance="0"}', values: 1x60}
      - {series: 'process_start_time_seconds{job="gamekeeper", instance="0"}', values: 0+60x60}
    promql_expr_test:
      - {eval_time: 5m, expr: 'count_over_time(ALERTS{alertstate="firing"}[2d])', exp_samples: []}
      - eval_time: 15m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="GamekeeperRestarts"}', value: 1}
  - name: a healthy server develops every other problem
    interval: 1m
    input_series:
      - {series: 'leader_uptime{job="gamekeeper", instance="0"}', values: 1x60}
      - {series: 'quorum_size{job="gamekeeper", instance="0"}', values: 3x60}
      - {series: 'synced_followers{job="gamekeeper", instance="0"}', values: 2x20 1x40}
      - {series: 'membership_problems{job="gamekeeper", instance="0"}', values: 0x20 1x40}
      - {series: 'digest_mismatches_count{job="gamekeeper", instance="0"}', values: 0x20 1+60x40}
      - {series: 'fsynctime{job="gamekeeper", instance="0", quantile="0.99"}', values: 5x20 900x40}
      - {series: 'disk_low{job="gamekeeper", instance="0"}', values: 0x20 1x40}
      - {series: 'disk_rejects_growth{job="gamekeeper", instance="0"}', values: 0x20 1x40}
      - {series: 'connection_rejected{job="gamekeeper", instance="0"}', values: 0x20 1+1x40}
      - {series: 'open_file_descriptor_count{job="gamekeeper", instance="0"}', values: 10x20 900x40}
      - {series: 'max_file_descriptor_count{job="gamekeeper", instance="0"}', values: 1000x60}
    promql_expr_test:
      - {eval_time: 20m, expr: 'count_over_time(ALERTS{alertstate="firing"}[2d])', exp_samples: []}
      - eval_time: 40m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="GamekeeperVoterMissing"}', value: 1}
          - {labels: '{alertname="GamekeeperMembershipProblem"}', value: 1}
          - {labels: '{alertname="GamekeeperDigestMismatch"}', value: 1}
          - {labels: '{alertname="GamekeeperDiskSlow"}', value: 1}
          - {labels: '{alertname="GamekeeperDiskLow"}', value: 1}
          - {labels: '{alertname="GamekeeperRejectsGrowth"}', value: 1}
          - {labels: '{alertname="GamekeeperRejectsClients"}', value: 1}
          - {labels: '{alertname="GamekeeperFileDescriptors"}', value: 1}
  - name: a certificate has a week and 20 minutes left
    interval: 1m
    input_series:
      - {series: 'leader_uptime{job="gamekeeper", instance="0"}', values: 1x60}
      - {series: 'tls_certificate_expiry_timestamp_seconds{job="gamekeeper", instance="0"}', values: 606000x60}
    promql_expr_test:
      - {eval_time: 20m, expr: 'count_over_time(ALERTS{alertstate="firing"}[2d])', exp_samples: []}
      - eval_time: 40m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="GamekeeperCertificateExpiring"}', value: 1}
  - name: no backup ever succeeds
    interval: 4m
    input_series:
      - {series: 'leader_uptime{job="gamekeeper", instance="0"}', values: 1x500}
      - {series: 'kube_cronjob_created{cronjob="gamekeeper-backup"}', values: 0x500}
    promql_expr_test:
      - {eval_time: 25h, expr: 'count_over_time(ALERTS{alertstate="firing"}[2d])', exp_samples: []}
      - eval_time: 27h
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="GamekeeperBackupMissing"}', value: 1}
  - name: only a backup after two hours succeeds
    interval: 4m
    input_series:
      - {series: 'leader_uptime{job="gamekeeper", instance="0"}', values: 1x500}
      - {series: 'kube_cronjob_created{cronjob="gamekeeper-backup"}', values: 0x500}
      - {series: 'kube_cronjob_status_last_successful_time{cronjob="gamekeeper-backup"}', values: _x30 7200x470}
    promql_expr_test:
      - {eval_time: 27h, expr: 'count_over_time(ALERTS{alertstate="firing"}[2d])', exp_samples: []}
      - eval_time: 29h
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="GamekeeperBackupMissing"}', value: 1}
