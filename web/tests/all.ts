// Runs all browser tests in one process, so that they share the browser and the clusters.

import { readdirSync } from "node:fs";
import { test } from "node:test";

async function importAll(): Promise<void> {
  const directory = new URL(".", import.meta.url);
  const names = readdirSync(directory).filter((name) => name.endsWith(".test.ts"));
  for (const name of names.sort()) await import(new URL(name, directory).href);
}

// The runner finishes as soon as its queue is empty. This test holds the queue open until all files
// have added their tests.
const imported = importAll();
void test("the test files load", () => imported);
