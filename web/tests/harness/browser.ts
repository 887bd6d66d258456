// Opens the console in Chromium, and watches for what no page may ever do.
//
// With CONSOLE_DIST=DIRECTORY, the page's files come from that build instead of the binary.

import assert from "node:assert/strict";
import { statSync } from "node:fs";
import { join } from "node:path";

import axe from "axe-core";
import { type Browser, type BrowserContext, type Page, chromium } from "playwright-core";

import type { Certificate } from "./certificates.ts";
import { PATIENCE_MS, binaries, eventually } from "./process.ts";

/** A running console. */
export interface Site {
  /** The URL of the page, which ends with a slash. */
  base: string;
  /** The one-time secret of `quorate console`, which the first visit uses. */
  secret?: string;
  /** The browser's storage after that visit. It holds the session. */
  storage?: Promise<Record<string, string>>;
  /** The client certificate that the browser presents. */
  certificate?: Certificate;
}

export interface VisitOptions {
  theme?: "light" | "dark";
  viewport?: { width: number; height: number };
  /** Device pixels per CSS pixel. */
  scale?: number;
}

/** A tab that shares no storage with other visits. */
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
  "--enable-features=CDPScreenshotNewSurface,NetworkServiceInProcess2",
  "--disable-gpu",
  "--in-process-gpu",
  "--disable-software-rasterizer",
  // Chromium aborts the animated scrolling of an element that it has not drawn yet.
  "--disable-smooth-scrolling",
  // All tabs of a profile share one process, which compiles each script only once.
  "--renderer-process-limit=1",
  "--disable-site-isolation-trials",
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

/** A browser context, which serves one visit at a time. */
interface Profile {
  context: BrowserContext;
  /** The URL of the console that is being visited. */
  base: string;
  problems: string[];
}

let browser: Promise<Browser> | undefined;
const profiles = new WeakMap<BrowserContext, Profile>();
/** Profiles with the default options and an empty storage. */
const spareProfiles: Profile[] = [];

export async function closeBrowser(): Promise<void> {
  await (await browser)?.close();
  browser = undefined;
  spareProfiles.length = 0;
}

async function newProfile(
  { base, certificate }: Site,
  options: VisitOptions = {},
): Promise<Profile> {
  browser ??= chromium.launch({ executablePath: binaries.chromium(), args: FLAGS });
  const { origin } = new URL(base);
  const context = await (
    await browser
  ).newContext({
    colorScheme: options.theme ?? "light",
    viewport: options.viewport ?? { width: 1360, height: 850 },
    deviceScaleFactor: options.scale ?? 1,
    reducedMotion: "reduce",
    locale: "en-US",
    timezoneId: "UTC",
    ignoreHTTPSErrors: true,
    ...(certificate && {
      clientCertificates: [{ origin, certPath: certificate.cert, keyPath: certificate.key }],
    }),
  });
  context.setDefaultTimeout(PATIENCE_MS);
  const profile = { context, base, problems: [] };
  profiles.set(context, profile);
  await watch(profile);
  return profile;
}

async function newTab(profile: Profile, site: Site): Promise<Page> {
  profile.base = site.base;
  await serveScratchBuild(profile.context, site);
  return profile.context.newPage();
}

/** Creates a tab for `site` in a new profile, whose cache is empty. */
export async function blankTab(site: Site, options?: VisitOptions): Promise<Visit> {
  const profile = await newProfile(site, options);
  const close = async () => {
    await profile.context.close();
    assert.deepEqual(profile.problems, []);
  };
  return { page: await newTab(profile, site), close };
}

/** Like `blankTab`, but reuses the process and the cache of an earlier visit. */
async function warmTab(site: Site): Promise<Visit> {
  const profile = spareProfiles.pop() ?? (await newProfile(site));
  const { context, problems } = profile;
  // The first tab stays empty, and keeps the process alive.
  const keeper = context.pages()[0] ?? (await context.newPage());
  const close = async () => {
    for (const page of context.pages().filter((page) => page !== keeper)) {
      await page.evaluate(() => localStorage.clear());
      await page.close();
    }
    await context.unrouteAll();
    assert.deepEqual(problems, []);
    spareProfiles.push(profile);
  };
  return { page: await newTab(profile, site), close };
}

/** Follows the one-time link, and returns the storage that holds the session. */
async function redeem(page: Page, { base, secret }: Site): Promise<Record<string, string>> {
  await page.goto(`${base}#secret=${secret}`);
  return eventually(async () => {
    const items = await page.evaluate(() => ({ ...localStorage }));
    assert.notDeepEqual(items, {}, "the link has opened no session");
    return items;
  });
}

/** Opens a route such as `#/keys` in a new tab, and waits until the page has loaded its data. */
export async function visit(site: Site, route: string, options?: VisitOptions): Promise<Visit> {
  const tab = await (options || site.certificate ? blankTab(site, options) : warmTab(site));
  if (site.storage) {
    await tab.page.addInitScript(
      (items) => void Object.assign(localStorage, items),
      await site.storage,
    );
  } else if (site.secret !== undefined) {
    await (site.storage = redeem(tab.page, site));
  }
  await go(tab.page, route);
  return tab;
}

export async function go(page: Page, route: string): Promise<void> {
  await page.goto(new URL(route, profiles.get(page.context())?.base).href);
  await settled(page);
}

/** Waits until the page has a heading, and nothing on it is loading. */
export function settled(page: Page): Promise<void> {
  return eventually(async () => {
    const isSettled = await page.evaluate(async () => {
      const isIdle = () =>
        document.querySelector("h1") && !document.querySelector('[aria-busy="true"]');
      if (!isIdle()) return false;
      // The page reacts to a click or a new route by the next frame.
      await new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)));
      return Boolean(isIdle());
    });
    assert.ok(isSettled, `${page.url()} is still loading`);
  });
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

async function watch(profile: Profile): Promise<void> {
  const { context, problems } = profile;
  await context.exposeFunction("reportProblem", (problem: string) => problems.push(problem));
  await context.addInitScript(INIT_SCRIPT);
  context.on("weberror", (event) => problems.push(event.error().stack ?? event.error().message));
  context.on("dialog", (dialog) => {
    if (dialog.type() !== "beforeunload") problems.push(`dialog: ${dialog.message()}`);
    void dialog.accept();
  });
  context.on("request", (request) => {
    const url = new URL(request.url());
    const isOwn = url.protocol === "data:" || url.origin === new URL(profile.base).origin;
    if (!isOwn) problems.push(`request to another host: ${url.href}`);
  });
}

const isFile = (path: string) => statSync(path, { throwIfNoEntry: false })?.isFile() ?? false;

async function serveScratchBuild(context: BrowserContext, site: Site): Promise<void> {
  const directory = process.env.CONSOLE_DIST;
  if (!directory) return;
  const base = new URL(site.base).pathname;
  const file = (url: URL) => join(directory, url.pathname.slice(base.length) || "index.html");
  // The server's own policy applies to the scratch build too.
  const served = await context.request.get(site.base.replace(PUBLIC_HOST, "127.0.0.1"));
  const policy = served.headers()["content-security-policy"] ?? "";
  await context.route(
    (url) => url.href.startsWith(site.base) && !url.search && isFile(file(url)),
    (route) =>
      route.fulfill({
        path: file(new URL(route.request().url())),
        headers: { "content-security-policy": policy },
      }),
  );
}
