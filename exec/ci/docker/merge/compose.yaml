# The check fails, so a valid run shows that it has been lost.
x-sim:
  check: check
  clients: [reader]
  phases: { warmup_ms: 123 }
services:
  db: { image: toolbox }
  reader: { image: toolbox }
  writer: { image: toolbox }
  check: { image: toolbox, command: "false" }
