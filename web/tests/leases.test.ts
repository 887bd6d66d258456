// The page "Leases and locks".

import assert from "node:assert/strict";
import type { Page } from "playwright-core";

import { ask, confirm, confirmOutdated, picture } from "./harness/dialogs.ts";
import { browserTest, checkAccessibility, eventually, go, settled } from "./harness/index.ts";
import { contentText, shared, waitForText } from "./harness/index.ts";

const hex = (lease: string) => BigInt(lease).toString(16);

async function revoke(page: Page, lease: string) {
  await page.getByRole("button", { name: `Revoke lease ${hex(lease)}` }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Revoke lease" }).click();
  await waitForText(page, ["was revoked"]);
}

browserTest("a lease counts down, and is revoked only after a confirmation", async ({ open }) => {
  const { cluster, site } = await shared.quorate();
  const lease = await cluster.api.grant(3000);
  await cluster.api.put("/t/leases/a", "1", lease);
  const page = await open(site, `#/leases?filter=${hex(lease)}`);
  await waitForText(page, ["/t/leases/a", "50 min"]);
  const before = await page.getByRole("timer").innerText();
  await eventually(async () => assert.ok((await page.getByRole("timer").innerText()) < before));

  // The confirmation also lists a key that was attached after the page had loaded.
  await cluster.api.put("/t/leases/b", "2", lease);
  await page.getByRole("button", { name: /^Revoke/ }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText("/t/leases/b").waitFor();
  await dialog.getByText(`lease revoke ${hex(lease)}`).waitFor();
  await checkAccessibility(page);
  // Cancel has the focus.
  await page.keyboard.press("Enter");
  await dialog.waitFor({ state: "detached" });
  assert.equal((await cluster.api.keys("/t/leases/")).length, 2);

  await ask(page, `Revoke lease ${hex(lease)}`);
  await cluster.api.put("/t/leases/c", "3", lease);
  await confirmOutdated(page, "Revoke lease", "/t/leases/c");
  assert.equal((await cluster.api.keys("/t/leases/")).length, 3);
  await confirm(page, "Revoke lease");
  assert.deepEqual(await cluster.api.keys("/t/leases/"), []);
  await go(page, `#/leases?id=${hex(lease)}`);
  await waitForText(page, ["No such lease"]);
});

for (const product of ["quorate", "etcd"] as const) {
  browserTest(`candidates are in the order of their arrival with ${product}`, async ({ open }) => {
    const { cluster, site } = await shared[product]();
    const { api } = cluster;
    // The keys sort in the opposite order of their creation.
    const leases = [await api.grant(3000), await api.grant(3000), await api.grant(3000)].reverse();
    for (const [place, lease] of leases.entries()) {
      await api.put(`/t/queues/vote/${hex(lease)}`, `node-${place}`, lease);
    }
    await api.put("/t/queues/lookalike/694d5e5b63a74f31", "no lease");
    const page = await open(site, "#/leases?tab=locks&prefix=/t/queues/");
    const content = await contentText(page);
    assert.match(content, /Election.*Leader node-0.*Waiter 1 node-1.*Waiter 2 node-2/);
    assert.doesNotMatch(content, /lookalike/);
    await revoke(page, leases[0] ?? "");
    await waitForText(page, ["Leader node-1", "Waiter 1 node-2"]);
  });
}

browserTest("the search for locks says where it has stopped", async ({ open, start }) => {
  const cluster = await start();
  for (let number = 10; number < 27; number++) await cluster.api.enqueue(`/lock-${number}`, "");
  const page = await open(await cluster.startConsole(), "#/leases?tab=locks");
  await waitForText(page, ["/lock-24", "The keys from /lock-25/"]);
  await page.getByRole("link", { name: "Search further" }).click();
  await settled(page);
  assert.deepEqual(await page.locator("h2").allInnerTexts(), ["/lock-25", "/lock-26"]);
});

browserTest("of 100,000 leases, only those on the screen are loaded", async ({ open }) => {
  const { cluster, site } = await shared.quorate();
  const real = await cluster.api.grant(3000);
  await cluster.api.put("/t/many/last", "", real);
  const page = await open(site, "#/access");
  // Granting so many leases would take most of the suite's time, so only their list is replaced.
  const others = Array.from({ length: 99_999 }, (_, index) => ({ ID: String(index + 1) }));
  const json = { leases: [...others, { ID: real }] };
  await page.route("**/v3/lease/leases", (route) => route.fulfill({ json }));
  const asked = new Set<string | null>();
  page.on("request", (sent) => sent.url().endsWith("timetolive") && asked.add(sent.postData()));
  await go(page, "#/leases");
  await waitForText(page, ["100,000 leases", "Showing 1–25", "not refreshed automatically"]);
  assert.equal(asked.size, 25);
  await page.getByRole("button", { name: "Next" }).click();
  await waitForText(page, ["Showing 26–50"]);
  await page.getByLabel("Filter by lease ID").fill(hex(real));
  await waitForText(page, ["1 of 100,000 leases", "/t/many/last"]);
});

browserTest("a restricted user cannot see or revoke the keys of others", async ({ open }) => {
  const { cluster, site } = await shared.secured();
  const lease = await cluster.api.grant(3000);
  await cluster.api.put("/config/t-leases", "", lease);
  await cluster.api.put("/t/leases/private", "", lease);
  const page = await open(site, `#/leases?filter=${hex(lease)}`);
  await waitForText(page, ["keys that you may read", "50 min", "Hidden"]);
  assert.ok(await page.getByRole("button", { name: /^Revoke/ }).isDisabled());
  assert.doesNotMatch(await contentText(page), /private/);

  const [readable, own] = [await cluster.api.grant(3000), await cluster.api.grant(3000)];
  await cluster.api.put("/flags/t-leases", "", readable);
  await cluster.api.put("/config/t-own-lease", "", own);
  await go(page, `#/leases?id=${hex(readable)}`);
  assert.ok(await page.getByRole("button", { name: /^Revoke/ }).isDisabled());
  await go(page, `#/leases?id=${hex(own)}`);
  await revoke(page, own);
});

browserTest("the key of a nested lock is no waiter of the outer one", async ({ open }) => {
  const { cluster, site } = await shared.quorate();
  for (const name of ["report", "report/daily", "report"]) {
    await cluster.api.enqueue(`/t/nested/${name}`, "");
  }
  const page = await open(site, "#/leases?tab=locks&prefix=/t/nested/");
  await waitForText(page, ["Belongs to /t/nested/report/daily, and blocks", "1 waiting"]);
  const positions = await page.getByRole("rowheader").allInnerTexts();
  assert.deepEqual(positions, ["Holder", "Nested", "Waiter 1", "Holder"]);
  assert.equal(await page.getByRole("button", { name: /^Revoke/ }).count(), 3);
  await picture(page, "nested-lock");
});
