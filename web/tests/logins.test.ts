// The end of a login, signed tokens, and users whose name or password is unusual.
import assert from "node:assert/strict";
import type { Page } from "playwright-core";
import { certificate } from "./harness/certificates.ts";
import { ask, button, confirm, picture } from "./harness/dialogs.ts";
import { addUser, browserTest, checkAccessibility, go, logIn } from "./harness/index.ts";
import { passwordOf, type Tools, waitForText } from "./harness/index.ts";

const ended = (page: Page) => page.getByRole("heading", { name: "Your login has ended" }).waitFor();

async function typePassword(page: Page, password: string) {
  await page.getByLabel("New password").fill(password);
  await page.getByLabel("Repeat the password").fill(password);
}

for (const product of ["quorate", "etcd"] as const) {
  const isMember = product === "quorate";

  /** root and bob have the role root, which is never created. */
  const secured = async ({ start }: Tools, isSigned = false) => {
    const flags = isMember ? ["--enable-console"] : [];
    if (isSigned) flags.push(`--auth-token=jwt,priv-key=${certificate().key},sign-method=ES256`);
    const cluster = await start({ product, flags });
    for (const name of ["root", "bob"]) await addUser(cluster.api, name, ["root"]);
    await cluster.enableAuth();
    return { cluster, site: isMember ? cluster.memberConsole() : await cluster.startConsole() };
  };

  browserTest(`a login that has ended shows nothing more on ${product}`, async (tools) => {
    const { cluster, site } = await secured(tools);
    const page = await tools.open(site, "#/live");
    await logIn(page, "bob");
    await waitForText(page, ["/before"], () => cluster.api.put("/before", ""));
    const closed = page.waitForEvent("requestfailed", (sent) => sent.url().endsWith("/watch"));
    await cluster.api.call("auth/user/changepw", { name: "bob", password: "new" });
    await ended(page);
    await closed;
    await cluster.api.put("/after", "");
    assert.doesNotMatch(await page.locator("body").innerText(), /\/before|\/after/);
    await checkAccessibility(page);
    await picture(page, "login-ended");
    await logIn(page, "bob", "new");
    await waitForText(page, ["/before", "/after"]);

    // Another user gets none of those rows.
    await cluster.api.call("auth/user/delete", { name: "bob" });
    await ended(page);
    await logIn(page, "root");
    await waitForText(page, ["No changes yet"]);
  });

  browserTest(`a JWT is renewed, unless its user is gone, on ${product}`, async (tools) => {
    const { cluster, site } = await secured(tools, true);
    const page = await tools.open(site, "#/access");
    await logIn(page, "bob");
    await (await ask(page, "New role…")).getByLabel("Name").fill("outdates");
    await confirm(page, "Create role");
    await go(page, "#/keys");
    await waitForText(page, ["There are no keys yet"]);

    // After a reload, the tab has no password with which to renew it.
    const root = () => cluster.member(0).api.login("root", passwordOf("root"));
    await page.reload();
    await waitForText(page, ["There are no keys yet"]);
    await (await root()).call("auth/role/delete", { role: "outdates" });
    await page.reload();
    await waitForText(page, ["Users or roles have changed"]);
    await logIn(page, "bob");

    await go(page, "#/leases");
    await (await root()).call("auth/user/delete", { name: "bob" });
    await page.reload();
    await ended(page);
    assert.equal(await page.getByRole("link", { name: "Maintenance" }).count(), 0);
  });

  browserTest(
    `names, passwords and the role root are as they seem on ${product}`,
    async (tools) => {
      const { cluster, site } = await secured(tools);
      const page = await tools.open(site, "#/access?tab=roles");
      await logIn(page, "root");
      await page.getByRole("rowheader").getByRole("link", { name: "root" }).click();
      await waitForText(page, ["Role root Close Users bob root Permissions Everything"]);

      const name = "CORP\\nancy";
      await (await ask(page, "New user…")).getByLabel("Name", { exact: true }).fill(name);
      await typePassword(page, "first");
      await confirm(page, "Create user");
      await waitForText(page, [`Created the user ${name}`, `User ${name}`, `user get '${name}'`]);
      await ask(page, "Change password…");
      await typePassword(page, "second");
      await confirm(page, "Change password");
      await waitForText(page, [`Changed the password of ${name}`]);
      await cluster.member(0).api.login(name, "second");

      await cluster.api.call("auth/user/add", { name: "cert", options: { no_password: true } });
      await go(page, "#/access?user=cert");
      await ask(page, "Change password…");
      await typePassword(page, "useless");
      await button(page, "Change password").click();
      await page.getByRole("alert").getByText("created without a password").waitFor();
      await picture(page, "no-password");
    },
  );
}
