# Alert rules for Prometheus. They expect the scrape job `gamekeeper`.
groups:
  - name: gamekeeper
    rules:
      - alert: GamekeeperDown
        expr: up{job="gamekeeper"} == 0
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} is unreachable"
      - alert: GamekeeperWithoutLeader
        expr: count(quorum_size{job="gamekeeper"} > 1) unless count(leader_uptime{job="gamekeeper"})
        for: 1m
        annotations:
          summary: "The ensemble has no leader: check /readyz on each server for the reason"
      - alert: GamekeeperVoterMissing
        expr: synced_followers{job="gamekeeper"} < quorum_size{job="gamekeeper"} - 1
        for: 5m
        annotations:
          summary: "{{ $value }} voters follow leader {{ $labels.instance }}: at least one other voter is down or cannot vote yet"
      - alert: GamekeeperMembershipProblem
        expr: membership_problems{job="gamekeeper"} > 0
        for: 15m
        annotations:
          summary: "{{ $labels.instance }} reports a membership problem: run gamekeeper status"
      - alert: GamekeeperDigestMismatch
        expr: increase(digest_mismatches_count{job="gamekeeper"}[5m]) > 0
        annotations:
          summary: "The data of {{ $labels.instance }} differs from its leader's: run gamekeeper status"
      - alert: GamekeeperElections
        expr: increase(looking_count{job="gamekeeper"}[1h]) > 5
        annotations:
          summary: "{{ $labels.instance }} has entered {{ $value }} elections in the last hour"
      - alert: GamekeeperDiskSlow
        expr: fsynctime{job="gamekeeper", quantile="0.99"} > 500
        for: 5m
        annotations:
          summary: "p99 fsync latency on {{ $labels.instance }} is {{ $value }} ms"
      - alert: GamekeeperDiskLow
        expr: disk_low{job="gamekeeper"} > 0
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} is low on disk space: add space or delete znodes"
      - alert: GamekeeperRejectsGrowth
        expr: max_over_time(disk_rejects_growth{job="gamekeeper"}[1m]) > 0
        annotations:
          summary: "Leader {{ $labels.instance }} rejects creates because the disks are nearly full: add space or delete znodes"
      - alert: GamekeeperRejectsClients
        expr: increase(connection_rejected{job="gamekeeper"}[5m]) > 0
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} is rejecting connections: see maxClientCnxns"
      - alert: GamekeeperFileDescriptors
        expr: open_file_descriptor_count{job="gamekeeper"} > 0.8 * max_file_descriptor_count{job="gamekeeper"}
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} file descriptors open"
