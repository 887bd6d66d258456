// Opens the console in Chromium, and watches for what no page may ever do.
//
// With CONSOLE_DIST=DIRECTORY, the page's files come from that build instead of the binary.

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { join } from "node:path";

import axe from "axe-core";
import { type Browser, type BrowserContext, type Page, chromium } from "playwright-core";

import type { Certificate } from "./certificates.ts";
import { PATIENCE_MS, binaries } from "./process.ts";

/** A running console. */
export interface Site {
  /** The URL of the page, which ends with a slash. */
  base: string;
  /** The one-time secret of `quorate console`, which the first visit uses. */
  secret?: string;
  /** The browser's storage after that visit. It holds the session. */
  storage?: ReturnType<BrowserContext["storageState"]>;
  /** The client certificate that the browser presents. */
  certificate?: Certificate;
}

export interface VisitOptions {
  theme?: "light" | "dark";
  viewport?: { width: number; height: number };
  /** Device pixels per CSS pixel. */
  scale?: number;
}

/** A tab with a profile of its own. */
export interface Visit {
  page: Page;
  /** Closes the tab. Fails if it had a script error, a dialog, a CSP violation or a foreign request. */
  close: () => Promise<void>;
}

const DISABLED_FEATURES = [
  // Each of these starts a process per window. Together they take over a second of CPU per test.
  "InitialWebUI,PreloadTopChromeWebUI,SpareRendererForSitePerProcess",
  "WebUIOmniboxPopup,WebUIOmniboxAimPopup,WebUIOmniboxFullPopup",
  // The flag replaces Playwright's own list, from which these are needed.
  "AvoidUnnecessaryBeforeUnloadCheckSync,DestroyProfileOnBrowserClose,HttpsUpgrades,PaintHolding",
  "AimEnabled,MediaRouter,NetworkTimeServiceQuerying,OptimizationHints,PreconnectToSearch",
];

/** A name of 127.0.0.1 that the browser does not trust as it trusts localhost. */
export const PUBLIC_HOST = "console.test";

const FLAGS = [
  `--disable-features=${DISABLED_FEATURES.join(",")}`,
  "--disable-gpu",
  "--disable-quic",
  "--no-proxy-server",
  `--host-resolver-rules=MAP ${PUBLIC_HOST} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost`,
];

// tsx wraps named functions in calls of `__name`, also those that tests pass to `page.evaluate`.
const INIT_SCRIPT = `
  globalThis.__name = (target) => target;
  addEventListener('securitypolicyviolation', (event) => {
    reportProblem('CSP violation: ' + event.violatedDirective + ' ' + event.blockedURI);
  }, true);`;

let browser: Promise<Browser> | undefined;

export async function closeBrowser(): Promise<void> {
  await (await browser)?.close();
  browser = undefined;
}

/** Creates a tab for `site` that has not loaded anything yet. */
export async function blankTab(site: Site, options: VisitOptions = {}): Promise<Visit> {
  browser ??= chromium.launch({ executablePath: binaries.chromium(), args: FLAGS });
  const { origin } = new URL(site.base);
  const { certificate, storage } = site;
  const context = await (
    await browser
  ).newContext({
    baseURL: site.base,
    colorScheme: options.theme ?? "light",
    viewport: options.viewport ?? { width: 1360, height: 850 },
    deviceScaleFactor: options.scale ?? 1,
    reducedMotion: "reduce",
    locale: "en-US",
    timezoneId: "UTC",
    ignoreHTTPSErrors: true,
    ...(storage && { storageState: await storage }),
    ...(certificate && {
      clientCertificates: [{ origin, certPath: certificate.cert, keyPath: certificate.key }],
    }),
  });
  context.setDefaultTimeout(PATIENCE_MS);
  const problems = await watch(context, origin);
  await serveScratchBuild(context, site);
  const close = async () => {
    await context.close();
    assert.deepEqual(problems, []);
  };
  return { page: await context.newPage(), close };
}

/** Opens a route such as `#/keys` in a new tab, and waits until the page has loaded its data. */
export async function visit(site: Site, route: string, options?: VisitOptions): Promise<Visit> {
  const opening = blankTab(site, options);
  if (site.secret !== undefined) {
    // This is set before any `await`, so that a concurrent visit waits for the same session.
    site.storage ??= opening.then(async ({ page }) => {
      await go(page, `#secret=${site.secret}`);
      return page.context().storageState();
    });
  }
  const [tab] = await Promise.all([opening, site.storage]);
  await go(tab.page, route);
  return tab;
}

export async function go(page: Page, route: string): Promise<void> {
  await page.goto(route);
  await settled(page);
}

/** Waits until the page has a heading, and nothing on it is loading. */
export async function settled(page: Page): Promise<void> {
  // The page reacts to a click or a new route by the next frame.
  await page.evaluate(
    () => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done))),
  );
  await page.locator('body:has(h1):not(:has([aria-busy="true"]))').waitFor({ state: "attached" });
}

/** Fails if axe finds a serious or critical problem on the page as it is now. */
export async function checkAccessibility(page: Page, onlyRules?: string[]): Promise<void> {
  if (!(await page.evaluate(() => "axe" in globalThis))) await page.evaluate(axe.source);
  const { violations } = await page.evaluate(
    (options) => (globalThis as unknown as { axe: typeof axe }).axe.run(options),
    { preload: false, resultTypes: ["violations"], runOnly: onlyRules } satisfies axe.RunOptions,
  );
  const serious = violations
    .filter(({ impact }) => impact === "serious" || impact === "critical")
    .flatMap(({ id, nodes }) => nodes.map((n) => `${id}: ${n.html}\n${n.failureSummary ?? ""}`));
  assert.deepEqual(serious, [], `on ${page.url()}:\n${serious.join("\n")}`);
}

async function watch(context: BrowserContext, origin: string): Promise<string[]> {
  const problems: string[] = [];
  await context.exposeFunction("reportProblem", (problem: string) => problems.push(problem));
  await context.addInitScript(INIT_SCRIPT);
  context.on("weberror", (event) => problems.push(event.error().stack ?? event.error().message));
  context.on("dialog", (dialog) => {
    if (dialog.type() !== "beforeunload") problems.push(`dialog: ${dialog.message()}`);
    void dialog.accept();
  });
  context.on("request", (request) => {
    const url = new URL(request.url());
    const isOwn = url.protocol === "data:" || url.origin === origin;
    if (!isOwn) problems.push(`request to another host: ${url.href}`);
  });
  return problems;
}

async function serveScratchBuild(context: BrowserContext, site: Site): Promise<void> {
  const directory = process.env.CONSOLE_DIST;
  if (!directory) return;
  const base = new URL(site.base).pathname;
  const file = (url: URL) => join(directory, url.pathname.slice(base.length) || "index.html");
  // The server's own policy applies to the scratch build too.
  const served = await context.request.get(site.base.replace(PUBLIC_HOST, "127.0.0.1"));
  const policy = served.headers()["content-security-policy"] ?? "";
  await context.route(
    (url) => url.href.startsWith(site.base) && existsSync(file(url)),
    (route) =>
      route.fulfill({
        path: file(new URL(route.request().url())),
        headers: { "content-security-policy": policy },
      }),
  );
}
