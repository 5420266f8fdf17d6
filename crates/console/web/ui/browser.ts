// Chromium, with the checks that each page must pass: no error, no request to another host, and no finding of axe-core.

import { once } from "node:events";
import { existsSync, mkdirSync, readFileSync } from "node:fs";
import { createServer, request } from "node:http";
import type { AddressInfo } from "node:net";
import { delimiter, join } from "node:path";
import type axe from "axe-core";
import { type Browser, type BrowserContextOptions, chromium, type Locator, type Page } from "playwright-core";
import { afterAll, expect, onTestFinished } from "vitest";
import { IS_FULL } from "./cluster";

const COLOR_SCHEMES = IS_FULL || process.env.UI_PICTURES ? (["dark", "light"] as const) : (["light"] as const);
const AXE_SOURCE = readFileSync("node_modules/axe-core/axe.min.js", "utf8");
const PATIENCE_MS = 60_000;
export const PHONE = { viewport: { width: 390, height: 844 }, isMobile: true, hasTouch: true };

let browser: Promise<Browser> | undefined;
afterAll(async () => (await browser)?.close());

function program(): string {
  const folders = (process.env.PATH ?? "").split(delimiter);
  const names = ["chromium", "chromium-browser", "google-chrome"];
  // The shell has the same engine, and needs less than half of the processor time.
  if (!IS_FULL && !process.env.UI_PICTURES) names.unshift("chromium-headless-shell");
  const paths = names.flatMap((name) => folders.map((folder) => join(folder, name)));
  return process.env.CHROMIUM ?? paths.find((path) => existsSync(path)) ?? "chromium";
}

/** Opens a page for one test. */
export async function open(
  url: string,
  options: BrowserContextOptions = {},
  prepare?: (page: Page) => Promise<unknown>,
): Promise<Page> {
  browser ??= chromium.launch({
    executablePath: program(),
    args: ["--disable-background-networking", "--disable-component-update"],
  });
  const context = await (await browser).newContext({
    viewport: { width: 1440, height: 900 },
    timezoneId: "Europe/Berlin",
    ...options,
  });
  const [page, faults] = [await context.newPage(), [] as string[]];
  page.setDefaultTimeout(PATIENCE_MS);
  page.on("pageerror", (error) => faults.push(String(error)));
  // The browser also logs each refused request, and tests provoke those.
  page.on(
    "console",
    (line) => line.type() === "error" && !line.text().startsWith("Failed to load resource") && faults.push(line.text()),
  );
  page.on(
    "request",
    (sent) =>
      /^http/.test(sent.url()) && !["127.0.0.1", "localhost"].includes(new URL(sent.url()).hostname) && faults.push(sent.url()),
  );
  onTestFinished(async () => {
    await context.close();
    expect(faults).toEqual([]);
  });
  await prepare?.(page);
  await page.goto(url);
  return page;
}

export async function go(page: Page, fragment: string): Promise<void> {
  // A table under the pointer would keep its rows.
  await page.mouse.move(0, 0);
  await page.evaluate((target) => location.assign(target), fragment);
}

/** Waits until an element, or the page with its dialog, has a text. */
export async function shows(within: Page | Locator, text: string | RegExp): Promise<void> {
  const element = "goto" in within ? within.locator("body") : within;
  await expect.poll(async () => (await element.allInnerTexts()).join("\n")).toMatch(text);
}

export function button(within: Page | Locator, name: string): Locator {
  return within.getByRole("button", { name, exact: true });
}

export function rows(page: Page, table: string): Locator {
  return page.locator(`table[aria-label="${table}"] tbody tr`);
}

/** The file that a click saves. */
export async function saved(page: Page, click: () => Promise<void>): Promise<Buffer> {
  const [file] = await Promise.all([page.waitForEvent("download"), click()]);
  return readFileSync(await file.path());
}

/** Checks the page as it is now: light, and in the long version also dark. With `UI_PICTURES`, saves a picture of each in that folder. */
export async function check(page: Page, name: string): Promise<void> {
  if (!(await page.evaluate("'axe' in window"))) await page.evaluate(AXE_SOURCE);
  for (const colorScheme of COLOR_SCHEMES) {
    await page.emulateMedia({ colorScheme });
    const folder = process.env.UI_PICTURES;
    if (folder) {
      mkdirSync(folder, { recursive: true });
      await page.screenshot({ path: join(folder, `${name}-${colorScheme}.png`) });
    }
    const scan = "axe.run({ preload: false, resultTypes: ['violations'] }).then((results) => results.violations)";
    const violations = (await page.evaluate(scan)) as axe.Result[];
    expect(
      violations.map(({ id, nodes }) => `${id}: ${nodes[0]?.html} ${nodes[0]?.failureSummary}`),
      `${name}, ${colorScheme}`,
    ).toEqual([]);
  }
  const width = await page.evaluate(() => document.documentElement.scrollWidth);
  expect(width, `${name} is wider than the screen`).toBeLessThanOrEqual(page.viewportSize()?.width ?? 0);
}

/** A proxy that serves the console at `/tools/dlog/`, from the node that `target` names at each request. Returns that address. */
export async function proxy(target: () => string, port = 0): Promise<string> {
  const server = createServer((incoming, outgoing) => {
    const [, path] = /^\/tools\/dlog\/(.*)$/.exec(incoming.url ?? "") ?? [];
    if (path === undefined) return outgoing.writeHead(404).end();
    const headers = { ...incoming.headers, "x-forwarded-for": "192.0.2.1" };
    // By default nginx has the same limit for the headers of an answer.
    const passed = request(target() + path, { method: incoming.method, headers, agent: false, maxHeaderSize: 4096 }, (answer) => {
      answer.pipe(outgoing.writeHead(answer.statusCode ?? 502, answer.headers));
    });
    incoming.pipe(
      passed.on("error", () => (outgoing.headersSent ? outgoing.destroy() : outgoing.writeHead(502).end("Bad Gateway"))),
    );
  });
  await once(server.listen(port, "127.0.0.1"), "listening");
  onTestFinished(async () => {
    server.close().closeAllConnections();
    await once(server, "close");
  });
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}/tools/dlog/`;
}

/** Lets the next request with this method reach the node, or not, and drops its answer. */
export async function loseAnswer(page: Page, method: string, path: RegExp, isDelivered: boolean): Promise<void> {
  let isDone = false;
  await page.route(path, async (route) => {
    if (isDone || route.request().method() !== method) return route.fallback();
    isDone = true;
    if (isDelivered) await route.fetch();
    await route.abort();
  });
}
