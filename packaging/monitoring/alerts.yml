# Alert rules for Prometheus. They expect the scrape job `gamekeeper`.
groups:
  - name: gamekeeper
    rules:
      - alert: GamekeeperDown
        expr: up{job="gamekeeper"} == 0
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} does not answer"
      - alert: GamekeeperWithoutLeader
        expr: count(quorum_size{job="gamekeeper"} > 1) unless count(leader_uptime{job="gamekeeper"})
        for: 1m
        annotations:
          summary: "The ensemble has no leader: /readyz of each server says why"
      - alert: GamekeeperVoterMissing
        expr: synced_followers{job="gamekeeper"} < quorum_size{job="gamekeeper"} - 1
        for: 5m
        annotations:
          summary: "{{ $value }} voters follow the leader {{ $labels.instance }}: one is missing or has no vote yet"
      - alert: GamekeeperMembershipProblem
        expr: membership_problems{job="gamekeeper"} > 0
        for: 15m
        annotations:
          summary: "{{ $labels.instance }} reports a membership problem: run gamekeeper status"
      - alert: GamekeeperElections
        expr: increase(looking_count{job="gamekeeper"}[1h]) > 5
        annotations:
          summary: "{{ $labels.instance }} has looked for a leader {{ $value }} times in an hour"
      - alert: GamekeeperDiskSlow
        expr: fsynctime{job="gamekeeper", quantile="0.99"} > 500
        for: 5m
        annotations:
          summary: "Writes wait {{ $value }} ms for the disk of {{ $labels.instance }}"
      - alert: GamekeeperRefusesClients
        expr: increase(connection_rejected{job="gamekeeper"}[5m]) > 0
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} refuses connections: see maxClientCnxns"
      - alert: GamekeeperFileDescriptors
        expr: open_file_descriptor_count{job="gamekeeper"} > 0.8 * max_file_descriptor_count{job="gamekeeper"}
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} files and sockets open"
