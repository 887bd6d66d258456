// Opens every page in each situation that all pages must handle.

import assert from "node:assert/strict";
import type { Page } from "playwright-core";

import { visit } from "./harness/browser.ts";
import { MARKUP, VIEWS, base64, browserTest, checkAccessibility, go } from "./harness/index.ts";
import { logIn, seed, shared, show, waitForText, type Api } from "./harness/index.ts";
import { firstVisit } from "./harness/transfer.ts";

const FIRST_PAGE_BYTES_MAX = 300_000;

/** The only rules of axe whose result depends on the theme. */
const COLOR_RULES = ["color-contrast", "link-in-text-block"];

async function showAll(page: Page, api: Api, isRestricted = false) {
  for (const view of VIEWS) await show(page, view, api, isRestricted);
}

browserTest("axe finds no serious problem on any page in either theme", async ({ open }) => {
  const { cluster, site } = await shared.quorate();
  const page = await open(site, "#/overview");
  const background = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  for (const view of VIEWS) {
    await page.emulateMedia({ colorScheme: "light" });
    await show(page, view, cluster.api);
    await checkAccessibility(page);
    const light = await background();
    await page.emulateMedia({ colorScheme: "dark" });
    assert.notEqual(await background(), light);
    await checkAccessibility(page, COLOR_RULES);
  }
});

browserTest("every page works before and after the leader is killed", async ({ open, start }) => {
  const cluster = await start({ size: 3 });
  await seed(cluster.api);
  // The console's first endpoint becomes the leader, so that the console loses both at once.
  const leader = await cluster.leader();
  const others = cluster.members.filter((member) => member !== leader);
  cluster.members.splice(0, 3, leader, ...others);
  const { api } = cluster.member(1);
  const page = await open(await cluster.startConsole(), "#/overview");
  await showAll(page, api);

  await go(page, "#/live?prefix=/config/");
  await waitForText(page, ["before-the-kill"], () => api.put("/config/before-the-kill", ""));
  await leader.program.kill();
  await cluster.leader();
  await waitForText(page, ["after-the-kill"], () => api.put("/config/after-the-kill", ""));
  await showAll(page, api);
  await go(page, "#/overview");
  const row = page.getByRole("row").filter({ hasText: leader.name });
  await row
    .getByText(/unreachable/i)
    .first()
    .waitFor();
});

browserTest("a user with a client certificate sees only what they may read", async ({ open }) => {
  const { cluster, site } = await shared.secured();
  await showAll(await open(site, "#/overview"), cluster.api, true);
});

browserTest("a member's console with TLS shows a user only what they may read", async (tools) => {
  const { cluster } = await shared.secured();
  const page = await tools.open(cluster.memberConsole(), "#/overview");
  await page.getByLabel("Password").waitFor();
  await checkAccessibility(page);
  await logIn(page, "alice");
  await showAll(page, cluster.api, true);
});

browserTest("every page works with etcd", async ({ open }) => {
  const { cluster, site } = await shared.etcd();
  await showAll(await open(site, "#/overview"), cluster.api);
});

browserTest("every page works with etcd for a restricted user", async ({ open, start }) => {
  const cluster = await start({ product: "etcd", tls: true });
  await seed(cluster.api);
  await cluster.enableAuth();
  const site = await cluster.startConsole({ user: "alice" });
  await showAll(await open(site, "#/overview"), cluster.api, true);
});

browserTest("markup in keys, values, users and roles stays text", async ({ open }) => {
  const { cluster, site } = await shared.quorate();
  const page = await open(site, "#/overview");
  const markup = encodeURIComponent(MARKUP);
  const nested = `/markup/${markup}/${markup}`;
  const check = async (route: string, poke?: () => Promise<void>) => {
    await go(page, route);
    await waitForText(page, ["<x-injected>"], poke);
    assert.equal(await page.locator("x-injected").count(), 0, route);
  };
  for (const route of [
    `#/keys?key=${markup}`,
    "#/keys?prefix=/markup/",
    `#/keys?key=${nested}`,
    `#/keys?key=${nested}&tab=history`,
    "#/keys?view=search&q=injected",
    "#/keys?view=search&in=values&q=injected",
    "#/keys?view=space&prefix=/markup/",
    "#/leases",
    "#/leases?tab=locks",
    `#/leases?id=${markup}`,
    `#/access?user=${markup}&as=${markup}&key=${markup}`,
    `#/access?tab=roles&role=${markup}`,
  ]) {
    await check(route);
  }
  for (const route of ["#/live?prefix=/markup/", "#/live?view=top"]) {
    await check(route, () => cluster.api.put(`/markup/${MARKUP}/live`, MARKUP));
  }
});

browserTest("the server of a read-only console refuses writes", async ({ open, start }) => {
  const cluster = await start({ flags: ["--enable-console", "--console-read-only"] });
  const lease = await cluster.api.enqueue("/lock", "");
  await cluster.api.put("key", "old");
  const put = { key: base64("key"), value: base64("new") };
  const requests = {
    "kv/put": put,
    "kv/deleterange": { key: put.key },
    "kv/txn": { success: [{ request_txn: { success: [{ request_put: put }] } }] },
    "lease/revoke": { ID: lease },
    "auth/role/add": { name: "new" },
    "kv/range": { key: put.key },
  };
  const local = await cluster.startConsole({ flags: ["--read-only"] });
  for (const site of [local, cluster.memberConsole()]) {
    const page = await open(site, "#/overview");
    const request = page.waitForRequest("**/v3/lease/leases");
    await go(page, "#/leases");
    assert.ok(await page.getByRole("button", { name: /^Revoke/ }).isDisabled());
    const session = (await (await request).headerValue("X-Console-Session")) ?? "";
    const statuses = await page.evaluate(
      async ({ requests, session }) => {
        const headers = { "Content-Type": "application/json", "X-Console-Session": session };
        const send = ([path, body]: [string, object]) =>
          fetch(`v3/${path}`, { method: "POST", headers, body: JSON.stringify(body) });
        return (await Promise.all(Object.entries(requests).map(send))).map(({ status }) => status);
      },
      { requests, session },
    );
    assert.deepEqual(statuses, [403, 403, 403, 403, 403, 200]);
  }
  assert.equal(await cluster.api.get("key"), "old");
  assert.equal((await cluster.api.keys("/lock/")).length, 1);
});

browserTest("the first page transfers less than 300 KB", async () => {
  const { bytes } = await firstVisit((await shared.quorate()).cluster.memberConsole());
  // The lower bound shows that the measurement has seen the script.
  assert.ok(bytes > 10_000 && bytes < FIRST_PAGE_BYTES_MAX, `${bytes} bytes`);
});

browserTest("the harness notices what no page may do", async () => {
  const site = (await shared.quorate()).cluster.memberConsole();
  const { page, close } = await visit(site, "#/overview");
  const errorSeen = page.waitForEvent("pageerror");
  await page.evaluate(() => {
    setTimeout(() => reportError(new Error("deliberate")));
    const violation = new Promise((done) => addEventListener("securitypolicyviolation", done));
    document.body.setAttribute("style", "color: red");
    return violation.then(() => undefined);
  });
  await errorSeen;
  // The same member under another name is another host.
  await page.goto(site.base.replace("127.0.0.1", "localhost") + "config.json");
  await assert.rejects(close, /^(?=.*deliberate)(?=.*CSP violation)(?=.*another host)/s);
});
