// Writes a screenshot of every view in both themes, or the README's screenshot.

import { mkdirSync } from "node:fs";
import { join } from "node:path";

import { closeBrowser, go, visit } from "./harness/browser.ts";
import { Cluster } from "./harness/cluster.ts";
import { VIEWS, show } from "./harness/pages.ts";
import { ROOT } from "./harness/process.ts";
import { seed, seedBulk } from "./harness/seed.ts";

const README_ROUTE = "#/keys?view=space&prefix=/registry/";

const [target, filter = ""] = process.argv.slice(2);
if (!target) {
  console.error("usage: npm run screenshots -- DIRECTORY [PATTERN_OF_NAMES] | --readme");
  process.exit(2);
}

const cluster = await Cluster.start({ size: 3 });
await seed(cluster.api);
await seedBulk(cluster.api);
await cluster.enableAuth();
const { page, close } = await visit(await cluster.startConsole({ user: "root" }), "#/overview");

if (target === "--readme") {
  await go(page, README_ROUTE);
  await page.screenshot({ path: join(ROOT, "docs/images/console.png") });
} else {
  mkdirSync(target, { recursive: true });
  for (const view of VIEWS.filter(({ name }) => new RegExp(filter).test(name))) {
    await show(page, view, cluster.api);
    for (const colorScheme of ["dark", "light"] as const) {
      await page.emulateMedia({ colorScheme });
      await page.screenshot({ path: join(target, `${view.name}-${colorScheme}.png`) });
    }
  }
}
await close();
await closeBrowser();
await cluster.stop();
