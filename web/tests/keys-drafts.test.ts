// The Keys page loses no draft, and says what it does not know about a write.
import assert from "node:assert/strict";
import type { Page, Route } from "playwright-core";
import { button, picture } from "./harness/dialogs.ts";
import { browserTest, go, shared, waitForText } from "./harness/index.ts";
import { append, closed, editor, press } from "./harness/keys.ts";
import { freePort } from "./harness/process.ts";

/** Presses Save, and returns the request, which has not been sent yet. */
async function holdSave(page: Page): Promise<Route> {
  const { promise, resolve } = Promise.withResolvers<Route>();
  await page.route("**/txn", resolve, { times: 1 });
  await button(page, "Save").click();
  return promise;
}

browserTest("a late answer is reported, and closes no other editor", async ({ open }) => {
  const { cluster, site } = await shared.quorate();
  for (const name of ["a", "b"]) await cluster.api.put(`/t/late/${name}`, name);
  const page = await open(site, "#/keys?key=/t/late/a");
  await press(page, "Edit");
  await append(page, " first");
  await press(page, "Review");
  const held = await holdSave(page);
  await button(page, "Cancel").click();
  await waitForText(page, ["the value may have been saved"]);
  await picture(page, "late-answer");
  await press(page, "Close");

  await go(page, "#/keys?key=/t/late/b");
  await press(page, "Edit");
  await append(page, " second");
  await held.continue();
  await page.getByText("/t/late/a was saved.").waitFor();
  await press(page, "Review", "Save");
  assert.equal(await cluster.api.get("/t/late/b"), "b second");
});

browserTest("a save whose answer is lost may have been made", async ({ open }) => {
  const { cluster, site } = await shared.quorate();
  const page = await open(site, "#/keys?key=/t/lost");
  await press(page, "Create");
  await append(page, '{"a":1,');
  await press(page, "Review");
  await waitForText(page, ["The new value is not valid JSON"]);
  const held = await holdSave(page);
  await held.fetch();
  await held.abort();
  await waitForText(page, ["may have been saved"]);
  assert.equal(await cluster.api.get("/t/lost"), '{"a":1,');
  await press(page, "Save");
  await closed(page);
});

browserTest("a draft survives a restart of quorate console", async ({ open, start }) => {
  const cluster = await start();
  await cluster.api.put("/draft", "stored");
  const flags = [`--listen=${await freePort()}`];
  const page = await open(await cluster.startConsole({ flags }), "#/keys?key=/draft");
  await press(page, "Edit");
  await append(page, " unsaved");
  await press(page, "Review");

  // The new link is opened in the same tab, and then in another.
  for (const tab of [page, await page.context().newPage()]) {
    await cluster.stopConsoles();
    // The same cluster has more endpoints each time.
    flags.push(`--endpoints=${cluster.member(0).url.replace("127.0.0.1", "localhost")}`);
    const { base, secret } = await cluster.startConsole({ flags });
    await button(page, "Save").click();
    await page.getByRole("heading", { name: "Open a new link" }).waitFor();
    await picture(page, "new-link");
    await tab.goto(`${base}#secret=${secret}`);
    await button(page, "Back to the editor").click();
    assert.equal(await editor(page).innerText(), "stored unsaved");
    await press(page, "Review");
  }
  const stores = await page.evaluate(() => JSON.stringify([localStorage, sessionStorage]));
  assert.doesNotMatch(stores + page.url(), /unsaved|secret/);
  await press(page, "Save");
  assert.equal(await cluster.api.get("/draft"), "stored unsaved");

  // Another cluster gets a new page.
  await press(page, "Edit");
  await cluster.stopConsoles();
  const other = await (await start()).startConsole({ flags: flags.slice(0, 1) });
  await page.goto(`${other.base}#secret=${other.secret}`);
  await closed(page);
  await waitForText(page, ["This key does not exist"]);
});
