// Tests that the diagram of a run with about 150,000 events is legible, and prints its load time.
import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";
import { sim, visit, work } from "./browser.mjs";
import { assertLegible, report, testCitedEvents } from "./diagram.mjs";

const dir = join(work, "long");
sim(1, "--seed", "5", "--scenario", "ci/simulator/page/long.toml", "--out", dir);
const long = report(dir);

testCitedEvents("long", long);

async function countLabels(page, pattern) {
  const texts = await page.evaluate(() => labels.flatMap((label) => label.lines.map((line) => line.text)));
  return texts.filter((text) => pattern.test(text)).length;
}

const findKill = (page) => page.evaluate(() => run.faults.find((fault) => fault.kind === "kill"));

test("a triggered fault is drawn once, on its server", (context) => visit(long.file, async (page) => {
  context.diagnostic(await page.evaluate(() => `${run.entries.length} events, loaded in ${Math.round(performance.now())} ms`));
  assert.ok(await countLabels(page, /^fault/));
  const kill = await findKill(page);
  await page.evaluate(({ from }) => fitAround({ from, until: from }), kill);
  assert.equal(await countLabels(page, /kill|trigger/), 1);
  assert.equal(await countLabels(page, /is killed \(triggered by `sent Commit`/), 1);
  const spans = await page.evaluate(({ lane }) => run.lanes[lane].spans, kill);
  assert.ok(spans.some(([state, { from }]) => state === "down" && from === kill.from));
  assert.ok(!long.events.some((line) => /event server|incarnation/.test(line)), "an unresolved target or a needless incarnation is shown");
}));

test("a synchronisation is legible among idle seconds", () => visit(long.file, async (page) => {
  const kill = await findKill(page);
  const spans = await page.evaluate(() => run.lanes.flatMap((lane) => lane.spans.map(([, span]) => span)));
  const sync = spans.find(({ from, text }) => from > kill.from && text.includes("by DIFF"));
  const { pixels, idle } = await page.evaluate(({ from, until }) => {
    fit(withMargin([from - 2e6, until + 2e6]));
    return { pixels: x(until) - x(from), idle: compressed };
  }, sync);
  assert.ok(pixels > 20);
  assert.ok(idle.some(({ from, until }) => until - from > 1e5) && await countLabels(page, /^compressed time$/));
  assert.ok(idle.every(({ from, until }) => from > sync.from || until < sync.until));
  await page.evaluate((span) => fitAround(span), sync);
  for (const pattern of [/^discovery/, /^synchronising/, /Diff 0x\w+/, /NewLeader 0x\w+/]) {
    assert.ok(await countLabels(page, pattern), String(pattern));
  }
  await assertLegible(page);
  await page.evaluate(({ from, until }) => fit([from, until].map(scale.position)), sync);
  assert.equal(await countLabels(page, /^fault since .*is killed/), 1);
}));

test("zooming reveals a routine message, and hides idle lanes", () => visit(long.file, async (page) => {
  const label = await page.evaluate(() => {
    const proposal = run.entries.find((entry) => entry.time > 5e6 && entry.label.startsWith("Propose"));
    fit([proposal.time - 500, proposal.until + 500].map(scale.position));
    return proposal.label;
  });
  assert.ok(await countLabels(page, new RegExp(label)));
  const countLanes = () => page.evaluate(() => lanes.length);
  const zoomed = await countLanes();
  await page.keyboard.press("0");
  assert.ok(await countLanes() > zoomed);
  assert.deepEqual([await countLabels(page, /^s3$/), await countLabels(page, /^s4$/)], [1, 0], "only the spare server is hidden");
}));

test("one outlier is plotted among 100,000 operations", () => visit(long.file, async (page) => {
  const plotted = await page.locator("#latency").evaluate((plot) => {
    const outlier = { ...operations[0], latency: 1e10 };
    operations.push(outlier);
    for (let i = 0; i < 100000; i++) operations.push({ ...outlier, from: (run.end * i) / 100000, latency: 1000 + (i % 97) * 50 });
    drawLatency();
    return {
      hasOutlier: points.some((point) => point.operation === outlier),
      isThinned: points.length <= 20000,
      isInside: points.every(({ y }) => y >= strips.length * 14 && y <= plot.clientHeight - 22),
    };
  });
  assert.deepEqual(plotted, { hasOutlier: true, isThinned: true, isInside: true });
}));
