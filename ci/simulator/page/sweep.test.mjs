// Tests the index of a sweep.
import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";
import { isTooWide, sim, visit, work } from "./browser.mjs";

// Returns the printed summary and the index of one of two shards.
function sweep(name, ...args) {
  const [results, site] = [join(work, name), join(work, `${name}-site`)];
  sim(1, "sweep", "--seeds", "1..4", "--shard", "0/2", "--out", results, ...args);
  return { text: sim(1, "merge", results, "--out", site), index: join(site, "index.html") };
}

const { text, index } = sweep("plain", "--scenario", "samples/inputs/scenarios/rollback.toml");

for (const width of [400, 1400]) {
  test(`the index is legible at ${width} px`, () => visit(index, async (page) => {
    for (const summary of await page.locator("summary").all()) await summary.click();
    assert.ok(!await isTooWide(page));
    const boxes = await page.locator("svg text").evaluateAll((texts) => texts.map((label) => label.getBoundingClientRect().toJSON()));
    assert.ok(boxes.length > 0);
    for (const box of boxes) assert.ok(box.height >= 11 && box.left >= 0 && box.right <= width, JSON.stringify(box));
  }, { width }));
}

test("the index has every section, and its links work", () => visit(index, async (page) => {
  for (const selector of ["#missing .command", "#properties .invalid", "#faults i", ".missed li"]) {
    assert.ok(await page.locator(selector).count(), selector);
  }
  for (const heading of await page.locator("article h3").allTextContents()) assert.doesNotMatch(heading, /.#/);
  for (const command of await page.locator(".command").allTextContents()) assert.match(command, /at commit/);
  assert.equal(await page.locator("circle").count(), await page.locator("article").count());
  for (const link of await page.locator("a[href^='#']").all()) {
    await link.click();
    assert.equal(await page.locator(":target").count(), 1);
  }
  await page.getByRole("link", { name: "Report of seed 1" }).click();
  assert.match(await page.locator(".command").textContent(), /--seed 1 --scenario/);
  await page.getByRole("link", { name: "Sweep" }).click();
  assert.match(await page.title(), /^Sweep/);
}));

test("the index has the printed figures, and a violation is an evaluation", () => visit(index, async (page) => {
  const figures = [...text.matchAll(/(median .*), (worst .*)/g)].map(([, median, worst]) => median + worst);
  assert.deepEqual(await page.locator("#clients td + td").allTextContents(), figures);
  const evaluations = await page.locator("#properties tr:has(.invalid) td:nth-child(6)").allTextContents();
  assert.ok(evaluations.length > 0 && evaluations.every((count) => count > 0), String(evaluations));
}));

test("the index compares the values of a key", () => {
  const varied = sweep("varied", "--scenario", "ci/simulator/page/disconnected.toml", "--vary", "expect.disconnections_max=0,100");
  return visit(varied.index, async (page) => {
    assert.deepEqual(await page.locator("#settings td:nth-child(-n + 2)").allTextContents(), ["0", "0 of 2", "100", "2 of 2"]);
    assert.ok(!await isTooWide(page));
  }, { width: 400 });
});
