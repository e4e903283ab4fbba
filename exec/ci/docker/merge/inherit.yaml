x-common: &common
  x-sim: { clients: [writer] }
<<: *common
