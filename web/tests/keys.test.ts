// The Keys page: the tree, values, search and space.

import assert from "node:assert/strict";

import type { Page } from "playwright-core";

import { browserTest, checkAccessibility, contentText, eventually } from "./harness/index.ts";
import { go, settled, shared, waitForText } from "./harness/index.ts";

const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });

/** Waits until the tree's cursor is on the row that begins with `text`. */
function expectCursor(page: Page, text: string) {
  return eventually(async () => {
    const id = await page.getByRole("tree").getAttribute("aria-activedescendant");
    const row = await page.locator(`#${id}`).innerText();
    assert.ok(row.startsWith(text), `the cursor is on ${row}`);
  });
}

browserTest("the tree works by keyboard, and tells odd keys apart", async ({ open }) => {
  const page = await open((await shared.quorate()).site, "#/keys?prefix=imported/");
  await page.getByRole("tree").focus();
  const steps = [
    ["ArrowRight", "caf\\xe9"],
    ["ArrowDown", "name\n"],
    ["ArrowDown", "name\\r"],
    ["Enter", "name\\r"],
    ["ArrowLeft", "imported/"],
    ["ArrowLeft", "imported/"],
    ["ArrowDown", "schema-version"],
  ] as const;
  for (const [key, row] of steps) {
    await page.keyboard.press(key);
    await settled(page);
    await expectCursor(page, row);
  }
  await waitForText(page, ["with a carriage return", "get $'imported/name\\x0d'"]);
  await page.getByLabel("Separator").fill("-");
  await page.getByRole("treeitem", { name: /^schema-/, expanded: false }).waitFor();
});

browserTest("a large level is paged, and search covers all of it", async ({ open, start }) => {
  const cluster = await start();
  const name = (n: number) => `/flat/${String(n).padStart(5, "0")}`;
  await cluster.api.putAll(Array.from({ length: 5000 }, (_, n) => [name(n), `value ${n}.`]));
  const page = await open(await cluster.startConsole(), "#/keys?prefix=/flat/");
  await page.getByRole("tree").press("End");
  await page.getByRole("treeitem", { name: /^00500/ }).waitFor();
  assert.ok((await page.getByRole("treeitem").count()) < 100);
  await page.getByLabel("Jump to a key or prefix").fill("/flat/04321");
  await page.keyboard.press("Enter");
  await expectCursor(page, "04321");
  await waitForText(page, ["value 4321.", "Earlier entries"]);

  await page.keyboard.press("/");
  await page.getByLabel("Find").fill("^value 499\\d");
  await page.getByRole("search").getByRole("combobox").selectOption("Values");
  await page.getByLabel("Regular expression").check();
  await button(page, "Search").click();
  await waitForText(page, ["10 matches in 5,000 keys", "/flat/04999"]);
  await go(page, "#/keys?view=search&q=flat");
  await button(page, "Next matches").click();
  await waitForText(page, ["Matches 301 to 600", "/flat/00300"]);
  await go(page, "#/keys?view=search&q=(&regex=true");
  await page.getByRole("alert").waitFor();
});

browserTest("a search can be stopped and continued", async ({ open }) => {
  const page = await open((await shared.quorate()).site, "#/keys?view=search");
  await page.route("**/find", () => undefined);
  await page.getByLabel("Find").fill("banner");
  await button(page, "Search").click();
  await button(page, "Stop").click();
  await waitForText(page, ["The search has stopped"]);
  await page.unroute("**/find");
  await button(page, "Continue").click();
  await waitForText(page, ["/config/gateway/banner"]);
});

browserTest("values are shown in their formats, also large ones", async ({ open }) => {
  const { cluster, site } = await shared.quorate();
  await cluster.api.put("/t/view/number", '{"id":12345678901234567890}');
  await cluster.api.put("/t/view/encrypted", "k8s:enc:aescbc:v1:key1:\x01\x02");
  await cluster.api.put("/t/view/large", JSON.stringify(Array(100_000).fill("item")));
  const page = await open(site, "#/keys?key=/registry/configmaps/shop/billing", { theme: "dark" });
  await waitForText(page, ["kind: ConfigMap", "app: billing", "routes: |"]);
  await checkAccessibility(page);
  await go(page, "#/keys?key=/t/view/number");
  await waitForText(page, ['"id": 12345678901234567890']);
  await button(page, "YAML").click();
  await waitForText(page, ["id: 12345678901234567890"]);
  await button(page, "Hex").click();
  await waitForText(page, ["7b 22 69 64"]);
  await go(page, "#/keys?key=/t/view/encrypted");
  await waitForText(page, ["encrypted this value with the provider aescbc:v1"]);
  await go(page, "#/keys?key=/t/view/large");
  await waitForText(page, ['"item"']);
  await page.getByRole("region", { name: "Value" }).press("End");
  await page.locator('[data-number="100002"]').waitFor();
  assert.ok((await page.locator(".code-line").count()) < 100);
});

browserTest("a secret is hidden everywhere until it is asked for", async ({ open }) => {
  const key = "/registry/secrets/shop/billing-token";
  const page = await open((await shared.quorate()).site, `#/keys?key=${key}`);
  const expectHidden = async (text: string) => {
    await waitForText(page, [text]);
    assert.ok(!(await contentText(page)).includes("real-token"));
  };
  await expectHidden("This value is a secret");
  await go(page, `#/keys?key=${key}&tab=history`);
  await expectHidden("This value is a secret");
  await button(page, "Show value").click();
  await waitForText(page, ["not-a-real-token"]);
  await go(page, "#/keys?key=/registry/secrets/shop/search-token");
  await expectHidden("This value is a secret");
  await go(page, "#/keys?view=search&in=values&q=not-a-real");
  await expectHidden("It is a secret");
  await go(page, "#/keys?prefix=/registry/secrets/");
  await button(page, "Copy prefix").click();
  await page.getByLabel("New prefix").fill("/t/secrets/");
  await button(page, "Preview").click();
  await expectHidden("in place of VALUE");
});

browserTest("the treemap leads to the largest key", async ({ open, start }) => {
  const cluster = await start();
  await cluster.api.put("/small/a", "x".repeat(1000));
  for (const letter of "abc") await cluster.api.put("/large/blob", letter.repeat(10_000));
  const page = await open(await cluster.startConsole(), "#/keys?view=space");
  await waitForText(page, ["/large/ 1 10 kB 20 kB 97%", "/small/ 1 1 kB 0 B 3%"]);
  await page.locator(".treemap a", { hasText: "/large/" }).click();
  await page.locator(".treemap a", { hasText: "blob" }).click();
  await waitForText(page, ["Version 3"]);
});

browserTest("empty, refused and read-only are explained", async ({ open, start }) => {
  const refused = await open((await shared.secured()).site, "#/keys?key=schema-version");
  await waitForText(refused, ["Your roles do not allow you to read this key"]);
  const cluster = await start();
  const page = await open(await cluster.startConsole({ flags: ["--read-only"] }), "#/keys");
  await waitForText(page, ["There are no keys yet", "The console is read-only"]);
  await cluster.api.put("a", "1");
  await button(page, "Refresh").click();
  await page.getByRole("treeitem").click();
  for (const name of ["New key", "Edit", "Delete"])
    assert.ok(await button(page, name).isDisabled());
});

browserTest("the tree recovers from a lost connection", async ({ open }) => {
  const page = await open((await shared.quorate()).site, "#/keys?view=space");
  await page.route("**/list", (route) => route.abort());
  await go(page, "#/keys?key=/config/gateway/banner");
  await waitForText(page, ["The console keeps trying"]);
  await page.unroute("**/list");
  await page.getByRole("treeitem", { name: /^banner/, selected: true }).waitFor();
});

browserTest("the history survives a reload, and reports a compaction", async ({ open, start }) => {
  const cluster = await start();
  for (let count = 0; count < 30; count++) await cluster.api.put("/a", `value ${count}`);
  const page = await open(await cluster.startConsole(), "#/keys?key=/a&tab=history");
  await button(page, "Older").click();
  await button(page, "Revision 4 changed").click();
  await page.reload();
  await page.getByRole("heading", { name: "Revision 4", exact: true }).waitFor();
  await cluster.api.call("kv/compaction", { revision: 20, physical: true });
  await page.reload();
  await waitForText(page, ["Older versions were compacted"]);
  await button(page, "Newer").click();
  await page.getByRole("heading", { name: "Revision 31" }).waitFor();
});

browserTest("a search of values takes its text as typed", async ({ open }) => {
  const { cluster, site } = await shared.quorate();
  await cluster.api.put("/t/typed/path", "C:\\temp\\new");
  const page = await open(site, "#/keys?view=search&in=values&prefix=/t/typed/");
  await page.getByLabel("Find").fill("C:\\temp");
  await page.keyboard.press("Enter");
  await waitForText(page, ["1 match", "find --values --prefix=/t/typed/ 'C:\\temp'"]);
  await go(page, "#/keys?prefix=/t/typed/");
  await waitForText(page, ["Sizes include name and metadata", "Stored size"]);
});
