// Changes of users and roles, and the page "Maintenance".
import assert from "node:assert/strict";
import type { Page, Route } from "playwright-core";
import { ask, button, confirm, confirmOutdated } from "./harness/dialogs.ts";
import { downloadSnapshot, picture, runCommands } from "./harness/dialogs.ts";
import { addUser, base64, browserTest, checkAccessibility, go, logIn } from "./harness/index.ts";
import {
  addRole,
  passwordOf,
  prefixRange,
  shared,
  waitForText,
  type Api,
} from "./harness/index.ts";

async function typePassword(page: Page, password: string) {
  await page.getByLabel("New password").fill(password);
  await page.getByLabel("Repeat the password").fill(password);
}

async function createAccess(page: Page, api: Api) {
  const dialog = await ask(page, "New role…");
  await page.keyboard.type("shop");
  await confirm(page, "Create role");
  // With a second permission that starts at the same key, a grant adds instead of replacing.
  await api.call("auth/role/grant", { name: "shop", perm: { key: base64("/shop/") } });
  await ask(page, "Grant permission…");
  await dialog.getByLabel("Right").selectOption("READWRITE");
  await dialog.getByRole("textbox", { name: "Prefix" }).fill("/shop/*");
  await dialog.getByText("is not a wildcard").waitFor();
  await dialog.getByRole("textbox", { name: "Prefix" }).fill("/shop/");
  await dialog.getByText("is not a wildcard").waitFor({ state: "detached" });
  await confirm(page, "Grant permission");

  await ask(page, "New user…");
  await page.keyboard.type("ann");
  await typePassword(page, "first");
  await confirm(page, "Create user");
  await waitForText(page, ["Created the user ann"]);
  await page.getByLabel("Role to grant").selectOption("shop");
  await ask(page, "Grant role…");
  await api.call("auth/role/grant", { name: "shop", perm: prefixRange("/late/") });
  await confirmOutdated(page, "Grant role", "/late/");
  await assert.rejects((await api.login("ann", "first")).get("/shop/a"), /permission denied/);
  await confirm(page, "Grant role");
  await ask(page, "Change password…");
  await typePassword(page, "second");
  await confirm(page, "Change password");
  await picture(page, "user");
}

async function removeAccess(page: Page, api: Api) {
  const ann = await api.login("ann", "second");
  await ann.put("/shop/a", "1");
  await go(page, "#/access?tab=roles&role=shop");
  await picture(page, "role");
  await page.locator(".subject li", { hasText: "Read, write" }).getByText("Change…").click();
  await page.getByLabel("Right").selectOption("READ");
  await confirm(page, "Grant permission");
  await assert.rejects(ann.put("/shop/a", "2"), /permission denied/);
  assert.equal(await ann.get("/shop/a"), "1");
  await ask(page, "Revoke permission on /late/");
  await confirm(page, "Revoke permission");
  await assert.rejects(ann.get("/late/a"), /permission denied/);

  await go(page, "#/access?user=ann");
  await ask(page, "Revoke role shop");
  await confirm(page, "Revoke role");
  await assert.rejects(ann.get("/shop/a"), /permission denied/);
  await ask(page, "Delete user…");
  await confirm(page, "Delete user");
  await assert.rejects(api.call("auth/user/get", { name: "ann" }), /not found/);

  await go(page, "#/access?role=shop");
  await ask(page, "Delete role…");
  await addUser(api, "newcomer", ["shop"]);
  await confirmOutdated(page, "Delete role", "newcomer");
  await confirm(page, "Delete role");
  await assert.rejects(api.call("auth/role/get", { role: "shop" }), /not found/);
}

async function failAfterClosing(page: Page) {
  const held = new Promise<Route>((hold) => void page.route("**/kv/compaction", hold));
  await ask(page, "Compact…");
  await button(page, "Compact").click();
  const request = await held;
  await button(page, "Close").click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
  await request.fulfill({ status: 500, json: { code: 13, message: "too late" } });
  const failure = page.getByText('"Compact" ended with an error: too late');
  await failure.waitFor();
  await picture(page, "late-failure");
  await button(page, "Dismiss").click();
  await failure.waitFor({ state: "detached" });
}

async function maintain(page: Page, api: Api) {
  const raise = (memberID: number) =>
    api.call("maintenance/alarm", { action: "ACTIVATE", alarm: "NOSPACE", memberID });
  const readAt = (revision: number) => api.call("kv/range", { key: base64("a"), revision });
  await go(page, "#/maintenance");
  await downloadSnapshot(page);

  const shown = Number(await (await ask(page, "Compact…")).getByRole("spinbutton").inputValue());
  await api.put("a", "written after the dialog has opened");
  await raise(7);
  await confirm(page, "Compact");
  await assert.rejects(readAt(shown - 1), /compacted/);
  await readAt(shown);

  const banner = page.getByRole("banner").getByText("The alarm NOSPACE is active");
  for (const name of ["overview", "keys", "live", "leases", "access", "maintenance"]) {
    await go(page, `#/${name}`);
    await banner.waitFor();
  }
  await picture(page, "alarm");
  await failAfterClosing(page);
  const dialog = await ask(page, "Disarm…");
  await dialog.getByText("Alarm NOSPACE was raised by member 7.").waitFor();
  await raise(8);
  await confirmOutdated(page, "Disarm", "NOSPACE on member 8");
  await confirm(page, "Disarm");
  await banner.waitFor({ state: "detached" });
  await api.put("a", "accepted again");
  const report = page.getByText("Disarmed 2 alarms");
  await report.waitFor();
  await raise(7);
  await report.waitFor({ state: "detached" });
}

for (const product of ["quorate", "etcd"] as const) {
  browserTest(`root administers ${product}`, async ({ open, start }) => {
    const isMember = product === "quorate";
    const cluster = await start({ product, flags: isMember ? ["--enable-console"] : [] });
    await addUser(cluster.api, "bob", []);
    const site = isMember ? cluster.memberConsole() : await cluster.startConsole();
    const page = await open(site, "#/access?as=bob&op=put&key=/bob");
    await runCommands(page.locator("details", { hasText: "How root can allow it" }));
    // The checker sees the role that was created after the page had loaded.
    await page.getByLabel("User", { exact: true }).fill("");
    await button(page, "Check").click();
    await waitForText(page, ["may put key /bob: bob"]);
    await runCommands(page.locator("details", { hasText: "How to enable it" }), (script) =>
      script.replace("user add root", `user add 'root:${passwordOf("root")}'`),
    );
    await page.reload();
    await logIn(page, "root");
    const api = await cluster.api.login("root", passwordOf("root"));
    await createAccess(page, api);
    await removeAccess(page, api);
    await maintain(page, api);
  });
}

browserTest("a restricted user and a read-only console are offered no change", async ({ open }) => {
  const { cluster, site } = await shared.secured();
  const readOnly = await cluster.startConsole({ user: "root", flags: ["--read-only"] });
  for (const [console, reason] of [
    [site, "This needs the role root."],
    [readOnly, "The console is read-only."],
  ] as const) {
    const page = await open(console, "#/access");
    for (const [route, text] of [
      ["access?user=alice", "User alice"],
      ["access?role=developer", "Role developer"],
      ["maintenance", reason],
    ] as const) {
      await go(page, `#/${route}`);
      await waitForText(page, [text]);
      assert.deepEqual(await page.locator("button:enabled", { hasText: "…" }).allInnerTexts(), []);
      assert.ok((await page.getByTitle(reason).count()) >= 2);
    }
    assert.equal(
      await page.getByRole("link", { name: "Maintenance" }).count(),
      console === site ? 0 : 1,
    );
  }
});

browserTest("a form does not submit passwords that differ", async ({ open }) => {
  const page = await open((await shared.quorate()).site, "#/access?user=intern");
  await ask(page, "Change password…");
  await typePassword(page, "typed");
  await page.keyboard.type("x");
  await page.locator("dialog input:invalid").waitFor();
  await checkAccessibility(page);
});

browserTest("widening a permission never takes its right away", async ({ open }) => {
  const { cluster, site } = await shared.quorate();
  await addRole(cluster.api, "t-wide", [
    ["READ", { key: base64("/wide/") }],
    ["READ", prefixRange("/wide/")],
  ]);
  const page = await open(site, "#/access?role=t-wide");
  const sent: string[] = [];
  page.on("request", (request) => sent.push(request.url()));
  const change = async (right: string) => {
    await page.locator(".subject li", { hasText: "prefix" }).getByText("Change…").click();
    await page.getByLabel("Right").selectOption(right);
  };
  await change("READWRITE");
  await confirm(page, "Grant permission");
  assert.ok(!sent.some((url) => url.endsWith("role/revoke")));
  await change("READ");
  await waitForText(page, ["This replaces: Read, write prefix /wide/ Another permission"]);
});

browserTest("the command for a snapshot names a member that answers", async ({ open, start }) => {
  const cluster = await start({ size: 2 });
  const site = await cluster.startConsole();
  await cluster.member(0).program.kill();
  const page = await open(site, "#/maintenance");
  await ask(page, "Download…");
  await waitForText(page, [`ETCDCTL_ENDPOINTS=${cluster.member(1).url} etcdctl snapshot`]);
});
