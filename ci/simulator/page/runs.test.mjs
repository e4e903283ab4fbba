// Tests the pages of several kinds of run.
import assert from "node:assert/strict";
import { cpSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { sim, visit, work } from "./browser.mjs";
import { assertFinds, assertStaysInView, clickAt, readStatus, report, testCitedEvents, testSearch } from "./diagram.mjs";

const SAMPLES = "samples/c0a5cd42/sim";
const HOSTILE = "/a`b`</script><img src=x onerror=alert(1)>&amp;";

function record(name, code, ...args) {
  const dir = join(work, name);
  sim(code, ...args, "--out", dir);
  return report(dir);
}

// Returns a run whose verdict has hostile text, and cites moments of a server with and without an event.
function forgeServerFailure() {
  const dir = join(work, "server");
  cpSync(`${SAMPLES}/seed-1-rollback`, dir, { recursive: true });
  const outcome = JSON.parse(readFileSync(join(dir, "outcome.json"), "utf8"));
  const { time } = JSON.parse(readFileSync(join(dir, "events.jsonl"), "utf8").trimEnd().split("\n").at(-1));
  outcome.evidence = [time - 1e9, time + 1000].map((at) => ({ cites: { time: at, source: "server", id: 1 }, text: `lacks ${HOSTILE}` }));
  writeFileSync(join(dir, "outcome.json"), JSON.stringify(outcome));
  return report(dir);
}

const rollback = record("rollback", 1, "--seed", "2", "--scenario", "scenarios/negative/rollback.toml");
const twoSites = record("two-sites", 1, "--scenario", "scenarios/expectations/two-data-centres.toml");
const disconnected = record("disconnected", 1, "--scenario", "ci/simulator/page/disconnected.toml");
const server = forgeServerFailure();
const valid = report(`${SAMPLES}/valid`);

for (const [name, failure] of Object.entries({ rollback, disconnected, server })) testCitedEvents(name, failure);
for (const [name, any] of Object.entries({ rollback, twoSites, valid })) testSearch(name, any);

test("a page names its scenario, and its command replays the run", () => visit(disconnected.file, async (page) => {
  assert.match(await page.title(), /^seed 0 of disconnected.toml/);
  const flags = (await page.locator(".command").textContent()).match(/--seed .*/)[0].split(" ");
  const { fingerprint } = JSON.parse(readFileSync(join(work, "disconnected/outcome.json"), "utf8"));
  assert.ok(sim(1, ...flags, "--verdict-only").includes(fingerprint));
}));

test("hostile text and backticks stay text", () => visit(server.file, async (page) => {
  for (const selector of [".records li", "#timeline .evidence"]) {
    assert.ok((await page.locator(selector).first().textContent()).endsWith(HOSTILE), selector);
  }
  await assertFinds(page, server.events, HOSTILE);
}));

test("a missed expectation marks the gap and each expiry on its workload", () => visit(twoSites.file, async (page) => {
  const { clients } = JSON.parse(readFileSync(join(work, "two-sites/outcome.json"), "utf8"));
  const { write_gap: gap, expiries_ns: expiries } = clients.workloads[1];
  await page.keyboard.press("0");
  await page.keyboard.press("v");
  const names = await page.evaluate(() => labels.filter((label) => label.x === 0).map((label) => label.lines[0].text));
  assert.ok(names.includes("workloads[1] (register at [3])"), names.join("\n"));
  assert.ok(names.filter((name) => name.includes("process")).every((name) => /^workloads\[[01]\]/.test(name)));
  const boxes = await page.evaluate(() => run.marks.map(markBox));
  assert.equal(boxes.length, 1 + expiries.length);
  for (const [index, time] of [gap.from_ns, ...expiries].entries()) {
    await page.keyboard.press("v");
    await clickAt(page, await page.evaluate((mark) => {
      const label = labels.find(({ lines }) => lines[0].entry === run.marks[mark].lines[0].entry);
      return { x: label.x + label.w / 2, y: label.y + label.h / 2 };
    }, index));
    const [seconds, ...words] = (await readStatus(page)).split(" ");
    assert.ok(Math.abs(seconds - time / 1e9) < 2e-6);
    assert.match(words.join(" "), index ? /^workloads\[1\].* expires/ : /^workloads\[1\].* write gap/);
    await assertStaysInView(page);
  }
}));

test("the rows of a timeline are short", () => visit(twoSites.file, async (page) => {
  assert.ok(twoSites.events.some((line) => line.length > 1000));
  for (const row of await page.locator("#timeline tr").allTextContents()) assert.ok(row.length < 400, `${row.length} characters`);
}));

test("a valid run has no button for a violation", () => visit(valid.file, async (page) => {
  assert.equal(await page.getByRole("button", { name: "violation" }).count(), 0);
}));
