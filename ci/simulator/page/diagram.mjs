// Operates the page of a run, and has the tests that every failing run must pass. The page's own variables
// only tell the pointer where to go. What it should find comes from the text report and from the pixels.
import assert from "node:assert/strict";
import { basename, join } from "node:path";
import { test } from "node:test";
import { sim, visit, work } from "./browser.mjs";

const squeeze = (text) => text.replace(/\s+/g, " ").trim();

// Writes the page of a run directory. `events` are the lines of the text report, without their marks.
export function report(dir) {
  const file = join(work, `${basename(dir)}.html`);
  sim(0, "report", dir, "--out", file);
  const lines = sim(0, "report", dir, "--from", "0").trimEnd().split("\n");
  const strip = (line) => squeeze(line.slice(1));
  return { file, events: lines.map(strip), cited: lines.filter((line) => line.startsWith("!")).map(strip) };
}

export const readStatus = async (page) => squeeze(await page.locator("#words").textContent());
export const readView = (page) => page.evaluate(() => view);

// Scrolls a point of the diagram to the middle of the window, and returns its place there.
export function locate(page, point) {
  return page.locator("#picture").evaluate((canvas, { x, y }) => {
    scrollBy(0, canvas.getBoundingClientRect().top + y - innerHeight / 2);
    const { left, top } = canvas.getBoundingClientRect();
    return [left + x, top + y];
  }, point);
}

export const clickAt = async (page, point) => page.mouse.click(...await locate(page, point));

// True if the part of the diagram that is on the screen has the colour of the selection.
export function isSelectionVisible(page) {
  return page.locator("#picture").evaluate((canvas) => {
    const top = Math.max(0, document.querySelector(".controls").getBoundingClientRect().bottom - canvas.getBoundingClientRect().top);
    const bottom = Math.min(canvas.height, innerHeight - canvas.getBoundingClientRect().top);
    if (bottom - top < 1) return false;
    // Chromium warns if a canvas is read repeatedly.
    const copy = new OffscreenCanvas(canvas.width, canvas.height).getContext("2d");
    copy.drawImage(canvas, 0, 0);
    const { data } = copy.getImageData(0, top, canvas.width, bottom - top);
    const blueViolet = new Uint32Array(Uint8Array.of(0x8a, 0x2b, 0xe2, 0xff).buffer)[0];
    return new Uint32Array(data.buffer).includes(blueViolet);
  });
}

export async function assertStaysInView(page) {
  const status = await readStatus(page);
  assert.ok(await isSelectionVisible(page), `not on the screen: ${status}`);
  for (const [key, times] of [["+", 3], ["+", 9], ["-", 12]]) {
    for (let step = 0; step < times; step++) await page.keyboard.press(key);
    assert.ok(await isSelectionVisible(page), `lost by ${key}: ${status}`);
  }
}

export async function assertLegible(page) {
  const { boxes, width } = await page.evaluate(() => ({ boxes: labels, width: document.getElementById("picture").clientWidth }));
  const isApart = (a, b) => Math.max(a.x - b.x - b.w, b.x - a.x - a.w, a.y - b.y - b.h, b.y - a.y - a.h) >= 0;
  for (const [index, box] of boxes.entries()) {
    assert.ok(box.x >= 0 && box.x + box.w <= width, `clipped: ${box.lines[0].text}`);
    assert.ok(boxes.slice(index + 1).every((other) => isApart(box, other)), `overlapped: ${box.lines[0].text}`);
  }
}

export async function assertFinds(page, events, text) {
  await page.getByLabel("search").fill(text);
  const count = events.filter((line) => line.toLowerCase().includes(text.toLowerCase())).length;
  assert.ok(count > 0, `the text report lacks ${text}`);
  assert.equal(Number.parseInt(await readStatus(page)), count, text);
}

// Searches for the times, the places, the ends and the whole lines of events from all over the run.
export function testSearch(name, { file, events }) {
  test(`${name}: a search finds what the text report has`, () => visit(file, async (page) => {
    const longest = events.reduce((a, b) => (b.length > a.length ? b : a));
    const samples = events.filter((_, index) => index % Math.ceil(events.length / 5) === 0);
    for (const line of [longest, ...samples]) {
      for (const text of [line.split(" ")[0], line.split(" ").slice(1, 3).join(" "), line.slice(-25).trim(), line]) {
        await assertFinds(page, events, text);
      }
      await page.keyboard.press("Enter");
      assert.equal(await readStatus(page), line);
      assert.ok(await isSelectionVisible(page), line);
    }
  }));
}

// Returns the time and the text of each statement of the verdict that cites an event, by its number.
async function readCitations(page) {
  const records = await page.locator(".records li:has(button)").allTextContents();
  return records.map((record) => {
    const [, time, text] = squeeze(record).match(/at (\d+\.\d{6}) s(?::| server \d+(?::| \(start \d+\))) (.*)/);
    return { time, text };
  });
}

export function testCitedEvents(name, { file, cited }) {
  test(`${name}: the row of a cited event selects it, and it stays in view`, () => visit(file, async (page) => {
    const rows = await page.locator("#timeline .evidence").all();
    assert.equal(rows.length, cited.length);
    for (const [index, row] of rows.entries()) {
      await row.click();
      assert.equal(await readStatus(page), cited[index]);
      await assertStaysInView(page);
    }
  }));

  test(`${name}: the number, the label and the bar of a citation select its event`, () => visit(file, async (page) => {
    const citations = await readCitations(page);
    assert.ok(citations.length > 0);
    const assertSelected = async (...choices) => {
      const status = await readStatus(page);
      assert.ok(cited.includes(status) && choices.some(({ time }) => status.startsWith(time)), `${status} is not ${choices[0].text}`);
    };
    // Selects another event, and returns to the first view.
    const reset = async () => {
      await page.locator("#timeline tr:not(.evidence)").first().click();
      await page.keyboard.press("v");
    };
    await assertLegible(page);
    for (const [index, citation] of citations.entries()) {
      await reset();
      await clickAt(page, await page.evaluate((number) => {
        const label = labels.find(({ lines }) => lines.some((line) => line.number === number && line.text));
        const row = label.lines.findIndex((line) => line.number === number);
        return { x: label.x + label.w / 2, y: label.y + ((row + 0.5) * label.h) / label.lines.length };
      }, index + 1));
      await assertSelected(citation);

      await reset();
      await page.locator(".records button").nth(index).click();
      await assertSelected(citation);
      await assertStaysInView(page);
    }
    await reset();
    const marks = await page.evaluate(() => run.marks.map((mark) => ({ ...markBox(mark), lines: mark.lines })));
    for (const { x, y, w, h, lines } of marks.filter((mark) => mark.lines.some((line) => line.number))) {
      for (const part of [0.05, 0.5, 0.95]) {
        await reset();
        await clickAt(page, { x: x + part * w, y: y + h / 2 });
        await assertSelected(...lines.filter((line) => line.number).map((line) => citations[line.number - 1]));
      }
      await assertStaysInView(page);
    }
  }));
}
