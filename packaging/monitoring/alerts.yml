# Alert rules for Prometheus. They expect one ensemble in the scrape job `gamekeeper`.
# The Helm chart adapts this file by replacing text: see its templates/monitoring.yaml.
groups:
  - name: gamekeeper
    rules:
      - alert: GamekeeperDown
        expr: up{job="gamekeeper"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is unreachable"
          runbook_url: docs/operating/runbooks.md#gamekeeperdown
      - alert: GamekeeperWithoutLeader
        # `absent` also holds when service discovery has dropped all targets. A standalone server has no leader_uptime.
        expr: >-
          absent(leader_uptime{job="gamekeeper"})
          unless on () (quorum_size{job="gamekeeper"} <= 1 and on () count(up{job="gamekeeper"}) == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The ensemble has no leader: check /readyz on each server for the reason"
          runbook_url: docs/operating/runbooks.md#gamekeeperwithoutleader
      - alert: GamekeeperVoterMissing
        expr: synced_followers{job="gamekeeper"} < quorum_size{job="gamekeeper"} - 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} voters follow leader {{ $labels.instance }}: at least one other voter is down or cannot vote yet"
          runbook_url: docs/operating/runbooks.md#gamekeepervotermissing
      - alert: GamekeeperMembershipProblem
        expr: membership_problems{job="gamekeeper"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports a membership problem: run gamekeeper status"
          runbook_url: docs/operating/runbooks.md#gamekeepermembershipproblem
      - alert: GamekeeperDigestMismatch
        expr: increase(digest_mismatches_count{job="gamekeeper"}[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The data of {{ $labels.instance }} differs from its leader's: run gamekeeper status"
          runbook_url: docs/operating/runbooks.md#gamekeeperdigestmismatch
      - alert: GamekeeperElections
        # A restart explains the elections in this window, and `for` gives a stopped leader time to return.
        expr: increase(looking_count{job="gamekeeper"}[30m]) > 3 unless on () min_over_time(uptime{job="gamekeeper"}[30m]) < 300000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps entering elections, although no server has restarted"
          runbook_url: docs/operating/runbooks.md#gamekeeperelections
      - alert: GamekeeperRestarts
        expr: changes(process_start_time_seconds{job="gamekeeper"}[1h]) > 8
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has restarted {{ $value }} times in the last hour"
          runbook_url: docs/operating/runbooks.md#gamekeeperrestarts
      - alert: GamekeeperDiskSlow
        expr: fsynctime{job="gamekeeper", quantile="0.99"} > 500
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "p99 fsync latency on {{ $labels.instance }} is {{ $value }} ms"
          runbook_url: docs/operating/runbooks.md#gamekeeperdiskslow
      - alert: GamekeeperDiskLow
        expr: disk_low{job="gamekeeper"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is low on disk space: add space or delete znodes"
          runbook_url: docs/operating/runbooks.md#gamekeeperdisklow
      - alert: GamekeeperRejectsGrowth
        expr: max_over_time(disk_rejects_growth{job="gamekeeper"}[1m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Leader {{ $labels.instance }} rejects creates because the disks are nearly full: add space or delete znodes"
          runbook_url: docs/operating/runbooks.md#gamekeeperrejectsgrowth
      - alert: GamekeeperRejectsClients
        expr: increase(connection_rejected{job="gamekeeper"}[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is rejecting connections: see maxClientCnxns"
          runbook_url: docs/operating/runbooks.md#gamekeeperrejectsclients
      - alert: GamekeeperFileDescriptors
        expr: open_file_descriptor_count{job="gamekeeper"} > 0.8 * max_file_descriptor_count{job="gamekeeper"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} file descriptors open"
          runbook_url: docs/operating/runbooks.md#gamekeeperfiledescriptors
      - alert: GamekeeperCertificateExpiring
        expr: tls_certificate_expiry_timestamp_seconds{job="gamekeeper"} - time() < 7 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.store }} on {{ $labels.instance }} has expired, or expires within a week"
          runbook_url: docs/operating/runbooks.md#gamekeepercertificateexpiring
      - alert: GamekeeperBackupMissing
        # These metrics come from kube-state-metrics. The first is absent until a backup has succeeded.
        expr: >-
          time() - max by (namespace, cronjob) (
          kube_cronjob_status_last_successful_time{cronjob="gamekeeper-backup"} or kube_cronjob_created{cronjob="gamekeeper-backup"}
          ) > 26 * 3600
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cronjob }} has not succeeded for {{ $value | humanizeDuration }}"
          runbook_url: docs/operating/runbooks.md#gamekeeperbackupmissing
