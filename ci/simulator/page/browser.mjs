// Runs `sim`, and opens the pages that it writes in Chromium. ci/simulator/browser.sh sets the variables.
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after } from "node:test";
import { pathToFileURL } from "node:url";

// Unlike `import`, `require` searches NODE_PATH.
const { chromium } = createRequire(import.meta.url)("playwright-core");

export const work = mkdtempSync(join(tmpdir(), "pages-"));
const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM,
  args: ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync"],
});
after(async () => {
  await browser.close();
  rmSync(work, { recursive: true });
});

// Returns the standard output of a command that must exit with `code`.
export function sim(code, ...args) {
  const result = spawnSync(process.env.BINARY, args, { encoding: "utf8", maxBuffer: Infinity });
  assert.equal(result.status, code, `sim ${args.join(" ")}: ${result.error ?? result.stderr}`);
  return result.stdout;
}

// Passes a page to `use`. The page must load no other file, and must neither throw nor log anything.
export async function visit(file, use, { width = 1400, height = 800, hasTouch = false } = {}) {
  const page = await browser.newPage({ viewport: { width, height }, hasTouch });
  const problems = [];
  page.on("pageerror", (error) => problems.push(error.stack));
  page.on("console", (message) => problems.push(message.text()));
  page.on("request", (request) => request.isNavigationRequest() || problems.push(`loads ${request.url()}`));
  try {
    await page.goto(pathToFileURL(file).href);
    await use(page);
    assert.deepEqual(problems, []);
  } finally {
    await page.close();
  }
}

export const isTooWide = (page) => page.evaluate(() => document.documentElement.scrollWidth > document.documentElement.clientWidth);
