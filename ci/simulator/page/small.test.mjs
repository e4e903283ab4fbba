// Tests every control on the page of a small stored run.
import assert from "node:assert/strict";
import { test } from "node:test";
import { isTooWide, visit } from "./browser.mjs";
import { assertLegible, clickAt, isSelectionVisible, locate, readStatus, readView, report, testCitedEvents, testSearch } from "./diagram.mjs";

const DIR = "samples/c0a5cd42/sim/seed-1-rollback";
const small = report(DIR);
const { file, events } = small;
const MIDDLE = { x: 300, y: 100 };

testCitedEvents("small", small);
testSearch("small", small);

// Performs `act`, and returns the view once that has changed.
async function expectNewView(page, act) {
  const before = await readView(page);
  await act();
  await page.waitForFunction(`String(view) !== "${before}"`);
  await assertLegible(page);
  return readView(page);
}

function assertPanned([from, until], [newFrom, newUntil]) {
  assert.ok(newFrom > from && Math.abs(newUntil - newFrom - (until - from)) < 1e-6);
}

async function drag(page, from, to) {
  await page.mouse.move(...from);
  await page.mouse.down();
  await page.mouse.move(...to, { steps: 3 });
  await page.mouse.up();
}

test("every button and its key change the view", () => visit(file, async (page) => {
  for (const key of ["0", "+", "ArrowLeft", "ArrowRight", "-", "v"]) {
    await expectNewView(page, () => page.locator(`[data-key="${key}"]`).click());
  }
  for (const key of ["0", "+", "ArrowLeft", "ArrowRight", "-", "v"]) {
    await expectNewView(page, () => page.keyboard.press(key));
  }
}));

test("keys step through the timeline and through the matches", () => visit(file, async (page) => {
  const press = async (key) => {
    await page.keyboard.press(key);
    return readStatus(page);
  };
  const times = await page.locator("#timeline td:first-child").allTextContents();
  for (const [key, row] of [["j", 0], ["j", 1], ["k", 0], ["k", -1]]) assert.ok((await press(key)).startsWith(times.at(row)));
  await press("/");
  await page.keyboard.type("rollback");
  assert.match(await press("Enter"), /loses power/);
  assert.match(await press("Shift+Enter"), /the disk is rolled back/);
  await page.getByLabel("search").fill("response");
  await press("Escape");
  const first = await press("n");
  assert.notEqual(await press("n"), first);
  assert.equal(await press("p"), first);
}));

test("a click on a label or on its dot selects its event", () => visit(file, async (page) => {
  const all = await page.evaluate(() => labels);
  const dotted = all.filter((label) => label.dot);
  const faults = all.filter((label) => label.fault);
  assert.ok(dotted.length > 0 && faults.length > 0);
  // The labels on both sides of a dot can share it.
  const hasOwnDot = (label) => dotted.every((other) => other === label || Math.hypot(other.dot.x - label.dot.x, other.dot.y - label.dot.y) > 4);
  const targets = [...dotted, ...faults].map((label) => [label, { x: label.x + label.w / 2, y: label.y + 8 }]);
  for (const [label, point] of [...targets, ...dotted.filter(hasOwnDot).map((label) => [label, label.dot])]) {
    await page.keyboard.press("v");
    await clickAt(page, point);
    const status = await readStatus(page);
    const [start] = label.lines[0].text.replace(/^fault[^:]*: /, "").split(/…| →/);
    assert.ok(events.includes(status) && status.includes(start), `${start}: ${status}`);
  }
}));

test("the arrow keys scroll the page", () => visit(file, async (page) => {
  // Chromium sometimes ignores the first key on a page that it has just loaded.
  for (let presses = 0; await page.evaluate(() => scrollY === 0); presses++) {
    assert.ok(presses < 50, "the page does not scroll");
    await page.keyboard.press("ArrowDown", { delay: 100 });
  }
  assert.equal(await readStatus(page), "");
}));

test("the wheel zooms, and a sideways swipe or a drag pans", () => visit(file, async (page) => {
  const [x, y] = await locate(page, MIDDLE);
  await page.mouse.move(x, y);
  const whole = await readView(page);
  const zoomed = await expectNewView(page, () => page.mouse.wheel(0, -100));
  assert.ok(zoomed[1] - zoomed[0] < whole[1] - whole[0]);
  const swiped = await expectNewView(page, () => page.mouse.wheel(20, 2));
  assertPanned(zoomed, swiped);
  assertPanned(swiped, await expectNewView(page, () => drag(page, [x, y], [x - 20, y])));
}));

test("a finger on the diagram scrolls a narrow page", () => visit(file, async (page) => {
  assert.ok(!await isTooWide(page));
  await assertLegible(page);
  const [x, y] = await locate(page, MIDDLE);
  const before = await page.evaluate(() => scrollY);
  const session = await page.context().newCDPSession(page);
  const touch = (type, ...touchPoints) => session.send("Input.dispatchTouchEvent", { type, touchPoints });
  await touch("touchStart", { x, y });
  for (const by of [30, 60, 90]) await touch("touchMove", { x, y: y - by });
  await touch("touchEnd");
  await page.waitForFunction((top) => scrollY > top, before);
}, { width: 400, hasTouch: true }));

test("a press outside the diagram and a release inside do nothing", () => visit(file, async (page) => {
  const [x, y] = await locate(page, MIDDLE);
  const before = await readView(page);
  await drag(page, [2, y], [x, y]);
  assert.deepEqual([await readView(page), await readStatus(page)], [before, ""]);
}));

test("the latency plot chooses the view", () => visit(file, async (page) => {
  const { x, y } = await page.locator("#latency").boundingBox();
  await expectNewView(page, () => drag(page, [x + 500, y + 100], [x + 300, y + 100]));
  const frame = await page.locator("#frame").boundingBox();
  assert.ok(Math.abs(frame.x - x - 300) + Math.abs(frame.width - 200) <= 3, "the frame is misplaced");
  const targets = await page.evaluate(() => [[points[0].x, points[0].y], [plotX(strips[0].intervals[0].from), 7]]);
  for (const [left, top] of targets) await expectNewView(page, () => page.mouse.click(x + left, y + top));
}));

test("the address keeps the view and the selection", () => visit(file, async (page) => {
  await page.locator("#timeline .evidence").last().click();
  await page.waitForURL(/event=/);
  const earlier = page.url();
  await page.keyboard.press("+");
  await page.waitForURL((url) => url.href !== earlier);
  const [address, status, range] = [page.url(), await readStatus(page), await readView(page)];
  await visit(file, async (other) => {
    await other.goto("about:blank");
    await other.goto(address);
    assert.equal(await readStatus(other), status);
    assert.ok((await readView(other)).every((position, end) => Math.abs(position - range[end]) < 1e-3));
    assert.ok(await isSelectionVisible(other));
    for (const hash of ["from=9e99&to=9e100&event=1e9", "from=2&to=1&event=-1", "from=x&event=0.5", "%"]) {
      await other.goto(`${address.split("#")[0]}#${hash}`);
      await other.reload();
      assert.equal(await readStatus(other), "", hash);
      assert.ok((await readView(other)).every(Number.isFinite), hash);
    }
  });
}));

test("a run that has recorded no command is replayed from its directory", () => visit(file, async (page) => {
  assert.ok((await page.locator(".command").textContent()).endsWith(` replay ${DIR}`));
}));
