// Ends in the way that the argument names.
const connect = () => require("net").connect(1, "10.0.0.2");
const modes = {
  assertion: () => connect().on("error", () => require("assert").strictEqual(1, 2)),
  refused: connect,
  fetch: () => fetch("http://10.0.0.2:8000"),
  other: () => Promise.reject(new TypeError("bad state")),
  rethrown: () => {
    process.on("uncaughtException", (error) => {
      throw error;
    });
    require("assert").ok(false);
  },
  handled: () => {
    console.error(new TypeError("bad state"));
    process.exit(1);
  },
};
modes[process.argv[2]]();
