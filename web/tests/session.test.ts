// The frame of the console: the one-time link, the login, the keyboard and the theme.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { picture } from "./harness/dialogs.ts";
import { addUser, browserTest, checkAccessibility, go, logIn } from "./harness/index.ts";
import { passwordOf, shared, waitForText } from "./harness/index.ts";
import { binaries } from "./harness/process.ts";

browserTest("a link admits one browser, with all its tabs", async ({ open }) => {
  const { cluster } = await shared.quorate();
  const site = await cluster.startConsole();
  const link = `#secret=${site.secret}`;
  const page = await open(site, "#/overview");
  const secondTab = await page.context().newPage();
  await go(secondTab, link);
  await waitForText(secondTab, ["Partly checked"]);
  assert.doesNotMatch(secondTab.url(), /secret/);

  const stranger = await open({ base: site.base }, link);
  await stranger.getByRole("heading", { name: "Open a new link" }).waitFor();
  await checkAccessibility(stranger);
});

browserTest("a user logs in, renews an invalid token, and logs out", async ({ open, start }) => {
  const cluster = await start({ flags: ["--enable-console"] });
  await cluster.api.call("auth/role/add", { name: "root" });
  await addUser(cluster.api, "root", ["root"]);
  await addUser(cluster.api, "bob", ["root"]);
  await cluster.enableAuth();
  const page = await open(cluster.memberConsole(), "#/overview");
  await page.getByLabel("User", { exact: true }).fill("bob");
  await page.getByLabel("Password").fill("wrong");
  await page.keyboard.press("Enter");
  await page.getByRole("alert").getByText("invalid user ID or password").waitFor();
  await checkAccessibility(page);

  await logIn(page, "bob");
  await page.reload();
  await waitForText(page, ["Partly checked", "ETCDCTL_USER=bob quorate ctl cluster status"]);
  assert.ok(!(await page.content()).includes(passwordOf("bob")));

  // A change of the password revokes the user's tokens.
  await cluster.api.call("auth/user/changepw", { name: "bob", password: "new" });
  await page.getByRole("heading", { name: "Your login has ended" }).waitFor();
  await logIn(page, "bob", "new");
  await waitForText(page, ["Partly checked"]);

  await page.getByRole("button", { name: "Log out" }).click();
  await page.getByRole("heading", { name: "Log in" }).waitFor();
  assert.equal(await page.evaluate(() => sessionStorage.length), 0);
});

browserTest("the keyboard reaches every page, and the theme is remembered", async (tools) => {
  const cluster = await tools.start({ flags: ["--enable-console"] });
  const page = await tools.open(cluster.memberConsole(), "#/overview");
  const heading = (name: string) => page.getByRole("heading", { name, level: 1 }).waitFor();
  await page.keyboard.press("Tab");
  await page.keyboard.press("Enter");
  await page.locator("main:focus").waitFor();

  await page.keyboard.type("gv");
  await page.getByText("No changes yet").waitFor();
  await page.keyboard.type("/gk");
  assert.equal(await page.getByLabel("Prefix").inputValue(), "gk");
  await page.goBack();
  await heading("Overview");

  await page.getByRole("link", { name: "Keys" }).press("?");
  await page.getByRole("dialog").getByText("Go to Keys").waitFor();
  await checkAccessibility(page);
  await page.keyboard.press("Escape");
  await page.locator("a:focus", { hasText: "Keys" }).waitFor();

  await page.getByLabel("Theme").selectOption("dark");
  await page.reload();
  await heading("Overview");
  assert.equal(await page.evaluate(() => getComputedStyle(document.body).colorScheme), "dark");
  await go(page, "#/nowhere");
  await heading("Not found");
});

browserTest("a login without a quorum says what it lacks", async ({ open, start }) => {
  const cluster = await start({ size: 2, flags: ["--enable-console"] });
  await cluster.api.call("auth/role/add", { name: "root" });
  await addUser(cluster.api, "root", ["root"]);
  await cluster.enableAuth();
  await cluster.member(1).program.kill();
  const [form, site, anonymous] = await Promise.all([
    open(cluster.memberConsole(), "#/overview"),
    cluster.startConsole({ user: "root" }),
    cluster.startConsole().then((site) => open(site, "#/overview")),
  ]);
  await waitForText(form, ["No quorum"]);
  await waitForText(anonymous, ["No quorum The member has no leader"]);
  await picture(anonymous, "no-quorum");
  await form.getByLabel("User", { exact: true }).fill("root");
  await form.getByLabel("Password").fill(passwordOf("root"));
  await form.keyboard.press("Enter");
  const overview = await open(site, "#/overview");
  await waitForText(overview, ["a login needs a quorum", "has no leader"]);
  await waitForText(form, ["A login needs a quorum"]);
});

browserTest("an edit survives a new login, and its error does not", async ({ open, start }) => {
  const cluster = await start({ flags: ["--enable-console"] });
  await cluster.api.put("/note", "a\rb");
  await cluster.api.call("auth/role/add", { name: "root" });
  await addUser(cluster.api, "root", ["root"]);
  await addUser(cluster.api, "bob", ["root"]);
  await cluster.enableAuth();
  const page = await open(cluster.memberConsole(), "#/keys?key=/note");
  const press = (name: string) => page.getByRole("button", { name, exact: true }).click();
  await logIn(page, "bob");
  await press("Edit");
  await page.locator(".cm-specialChar", { hasText: "\\r" }).waitFor();
  await page.keyboard.type("x");
  await press("Review");
  await waitForText(page, ["xa‹\\r›b"]);
  const command = await page.locator("dialog .command code").innerText();
  await cluster.api.call("auth/user/changepw", { name: "bob", password: "new" });
  await press("Save");
  await logIn(page, "bob", "new");
  await page.getByText("Login required").waitFor({ state: "detached" });

  const script = `etcdctl() { "$0" ctl "$@"; }; PASSWORD=new; ${command}`;
  execFileSync("bash", ["-c", script, binaries.quorate()]);
  assert.equal(await cluster.api.get("/note"), "xa\rb");
});
