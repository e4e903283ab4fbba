x-sim:
  check: !reset null
  clients: !override [writer]
services:
  check: { command: sleep 1d }
