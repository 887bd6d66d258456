// Runs all browser tests in one process, so that they share the browser and the clusters.

import { readdirSync } from "node:fs";
import { test } from "node:test";

import { collectTests } from "./harness/index.ts";

/** Tests spend much of their time waiting for elections, polls and reports. */
const CONCURRENCY = 6;

/** The files with the longest waits start first, so that the other tests fill those waits. */
const FIRST = ["session", "overview", "pages", "keys-recover"].map((name) => `${name}.test.ts`);

const directory = new URL(".", import.meta.url);
const files = readdirSync(directory).filter((name) => name.endsWith(".test.ts"));

void test("the console in a browser", { concurrency: CONCURRENCY }, async (suite) => {
  const tests = await collectTests(async () => {
    for (const name of new Set([...FIRST, ...files.sort()]))
      await import(new URL(name, directory).href);
  });
  await Promise.all(tests.map(([name, run]) => suite.test(name, run)));
});
