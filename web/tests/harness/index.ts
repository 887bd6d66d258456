// What a browser test imports: `browserTest`, the shared clusters, and the rest of the harness.

import { after, test, type TestContext } from "node:test";

import type { Page } from "playwright-core";

import { type Site, type Visit, type VisitOptions, closeBrowser, visit } from "./browser.ts";
import { Cluster, type ClusterOptions } from "./cluster.ts";
import { killAll } from "./process.ts";
import { seed, seedMarkup } from "./seed.ts";

export { Api, base64, prefixRange } from "./api.ts";
export { type Site, blankTab, checkAccessibility, go, settled } from "./browser.ts";
export { Cluster, passwordOf } from "./cluster.ts";
export { VIEWS, contentText, logIn, show, waitForText } from "./pages.ts";
export { Program, binaries, eventually } from "./process.ts";
export { MARKUP, addRole, addUser, seed } from "./seed.ts";

/** A cluster with the data of `seed` and `seedMarkup`, and a `quorate console` for it. */
export interface Fixture {
  cluster: Cluster;
  site: Site;
}

export interface Tools {
  /** Opens a route in a new tab. The test fails if the tab breaks a rule of `Visit.close`. */
  open: (site: Site, route: string, options?: VisitOptions) => Promise<Page>;
  /** Starts an empty cluster that only this test uses. */
  start: (options?: ClusterOptions) => Promise<Cluster>;
}

const sharedClusters: Cluster[] = [];

function fixture(options: ClusterOptions, user?: string): () => Promise<Fixture> {
  const start = async () => {
    const cluster = await Cluster.start(options);
    sharedClusters.push(cluster);
    await seed(cluster.api);
    await seedMarkup(cluster.api);
    if (user === undefined) return { cluster, site: await cluster.startConsole() };
    await cluster.enableAuth();
    return { cluster, site: await cluster.startConsole({ user }) };
  };
  let started: Promise<Fixture> | undefined;
  return () => (started ??= start());
}

/** Single members that start on first use. Tests run concurrently: change only your own keys. */
export const shared = {
  quorate: fixture({ flags: ["--enable-console"] }),
  etcd: fixture({ product: "etcd" }),
  /** With TLS and authentication. The certificate of its console names the restricted user alice. */
  secured: fixture({ tls: true, flags: ["--enable-console"] }, "alice"),
};

type Definition = [name: string, run: (context: TestContext) => Promise<void>];

let define = (...[name, run]: Definition) => void test(name, run);

/** Returns the tests that `load` defines, instead of running them one by one. */
export async function collectTests(load: () => Promise<unknown>): Promise<Definition[]> {
  const definitions: Definition[] = [];
  define = (...definition) => void definitions.push(definition);
  await load();
  return definitions;
}

/** Defines a test, and closes its tabs and its own clusters afterwards. */
export function browserTest(name: string, body: (tools: Tools) => Promise<void>): void {
  define(name, async (context) => {
    const visits: Visit[] = [];
    const clusters: Cluster[] = [];
    const errors: unknown[] = [];
    const record = (error: unknown) => errors.push(error);
    await body({
      open: async (site, route, options) => {
        const opened = await visit(site, route, options);
        visits.push(opened);
        return opened.page;
      },
      start: async (options) => {
        const cluster = await Cluster.start(options);
        clusters.push(cluster);
        return cluster;
      },
    }).catch(record);
    for (const { page, close } of visits) {
      if (errors.length > 0) context.diagnostic(await describe(page));
      await close().catch(record);
    }
    for (const cluster of clusters) await cluster.stop().catch(record);
    if (errors.length > 0) throw errors.length === 1 ? errors[0] : new AggregateError(errors);
  });
}

/** The text of a tab, for the report of a failed test. */
async function describe(page: Page): Promise<string> {
  const text = await page.evaluate(() => document.body.innerText).catch(String);
  return `${page.url()} shows: ${text.replace(/\s+/g, " ").slice(0, 3000)}`;
}

after(async () => {
  try {
    await closeBrowser();
    for (const cluster of sharedClusters) await cluster.stop();
  } finally {
    await killAll();
  }
});
