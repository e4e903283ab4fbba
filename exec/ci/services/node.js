const assert = require("assert/strict");
const dns = require("dns/promises");
const { once } = require("events");
const fs = require("fs");

async function main() {
  assert.deepEqual(await dns.resolve4("s1"), ["10.0.0.1"]);
  assert.deepEqual(await dns.resolve4("DB."), ["10.0.0.1"]);
  assert.deepEqual(await dns.resolvePtr("1.0.0.10.in-addr.arpa"), ["s1"]);
  await assert.rejects(dns.resolve6("db"), { code: "ENODATA" });
  await assert.rejects(dns.resolve4("example.com"), { code: "ENOTFOUND" });

  const watcher = fs.watch(".");
  fs.mkdirSync("new");
  assert.deepEqual(await once(watcher, "change"), ["rename", "new"]);
  process.exit(0);
}

process.exitCode = 1;
main();
