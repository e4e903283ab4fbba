# Adds a workload and the simulator's settings to compose.yaml.
x-sim:
  clients: [workload]
  services:
    workload: {wait: true}
  phases: {faults_ms: 6000, recovery_ms: 2000}

services:
  workload:
    image: payments-app
    command: [python3, /workload.py]
    volumes: ["./workload.py:/workload.py:ro"]
