# Characters of several bytes, such as «these», must not shift the position of x-sim.
x-phases: &phases { recovery_ms: 456 }
"x-sim":
  clients: ["${CLIENT}"]
  phases: *phases
