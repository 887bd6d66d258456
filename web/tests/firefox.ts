// The console's main paths in an unmodified Firefox, which Puppeteer drives and Playwright cannot.

import assert from "node:assert/strict";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";

import { launch, type Page } from "puppeteer-core";

import { Cluster, passwordOf } from "./harness/cluster.ts";
import { VIEWS } from "./harness/pages.ts";
import { PATIENCE_MS, binaries, eventually, temporaryDirectory } from "./harness/process.ts";
import { seed } from "./harness/seed.ts";

const downloads = temporaryDirectory();
const browser = await launch({
  browser: "firefox",
  executablePath: binaries.firefox(),
  timeout: PATIENCE_MS,
  defaultViewport: { width: 1280, height: 800 },
  extraPrefsFirefox: {
    "network.proxy.type": 0,
    "network.dns.disabled": true,
    "browser.download.folderList": 2,
    "browser.download.dir": downloads,
    "browser.download.alwaysOpenPanel": false,
  },
});
const cluster = await Cluster.start({ flags: ["--enable-console"] });
await seed(cluster.api);
await cluster.enableAuth();
const { api } = cluster;

after(async () => {
  await browser.close();
  await cluster.stop();
});

/** Waits until the visible text, including that of the editor, has all the texts. */
function expectText(page: Page, texts: string[], poke?: () => Promise<void>) {
  return eventually(async () => {
    await poke?.();
    const shown = await page.evaluate(() => {
      const shadows = [...document.querySelectorAll("*")].map((it) => it.shadowRoot?.textContent);
      return [document.body.innerText, ...shadows].join(" ").replace(/\s+/g, " ");
    });
    for (const text of texts) assert.ok(shown.includes(text), `"${text}" is not in: ${shown}`);
  });
}

/** Clicks each button with the mouse, in the open dialog if there is one. */
async function press(page: Page, ...names: string[]) {
  for (const name of names) {
    const button = await page.waitForFunction(
      (name) =>
        [...(document.querySelector("dialog[open]") ?? document).querySelectorAll("button")].find(
          (it) => it.textContent === name && it.checkVisibility() && !it.disabled,
        ),
      { polling: 100 },
      name,
    );
    await (await button.asElement()?.toElement("button"))?.click();
  }
}

async function go(page: Page, route: string) {
  await page.evaluate((route) => void (location.hash = route), route);
}

async function logIn(page: Page, user: string, password: string) {
  await page.locator(".gate [autocomplete=username]").fill(user);
  await page.locator(".gate [type=password]").fill(password);
  await page.keyboard.press("Enter");
  await page.waitForSelector(".gate", { hidden: true });
}

/** Types at the start of the value, once the editor has the focus. */
async function edit(page: Page, text: string) {
  await press(page, "Edit");
  await page.waitForFunction(() => document.activeElement?.shadowRoot?.activeElement);
  await page.keyboard.type(text);
}

function downloaded(extension: string): Promise<string> {
  return eventually(() => {
    const name = readdirSync(downloads).find((name) => name.endsWith(extension));
    const path = join(downloads, name ?? "");
    assert.ok(name && !existsSync(`${path}.part`) && readFileSync(path).length > 0);
    return path;
  });
}

/** Defines a test in a new tab, which fails on a script error or a violation of the policy. */
function tabTest(name: string, link: () => Promise<string>, body: (page: Page) => Promise<void>) {
  void test(name, async () => {
    const page = await browser.newPage();
    const errors: unknown[] = [];
    page.setDefaultTimeout(PATIENCE_MS);
    page.on("pageerror", (error) => errors.push(error));
    await page.evaluateOnNewDocument(
      `addEventListener("securitypolicyviolation", (it) => reportError(it.violatedDirective))`,
    );
    try {
      await page.goto(await link());
      await body(page);
    } finally {
      const directory = process.env.SCREENSHOTS;
      if (directory) await page.screenshot({ path: `${join(directory, name)}.png` });
      await page.close();
    }
    assert.deepEqual(errors, []);
  });
}

const ofMember = async () => cluster.memberConsole().base;

async function ofCommand() {
  const { base, secret } = await cluster.startConsole({ user: "root" });
  return `${base}#secret=${secret}`;
}

tabTest("every page shows its data", ofCommand, async (page) => {
  await expectText(page, ["member-1"]);
  for (const { route, shows, privileged = [], isLive } of VIEWS) {
    await go(page, route);
    const poke = isLive ? () => api.put("/config/heartbeat/last", "alive") : undefined;
    await expectText(page, [...shows, ...privileged], poke);
  }
});

tabTest("an edit survives a new login, and is merged", ofMember, async (page) => {
  await api.put("/config/note", "one\ntwo\nthree");
  await logIn(page, "alice", passwordOf("alice"));
  await go(page, "#/keys?key=/config/note");
  await edit(page, "mine ");
  await press(page, "Review");
  await expectText(page, ["It is saved only if"]);
  await api.put("/config/note", "one\ntwo\ntheirs");
  await api.call("auth/user/changepw", { name: "alice", password: "new" });
  await press(page, "Save");
  await expectText(page, ["Your login has ended"]);
  await logIn(page, "alice", "new");
  await press(page, "Save", "Merge both changes", "Save");
  await expectText(page, ["Version 3", "mine one"]);
  assert.equal(await api.get("/config/note"), "mine one\ntwo\ntheirs");
});

tabTest("a prefix is exported, deleted, restored and imported", ofCommand, async (page) => {
  const keys = await api.keys("/flags/");
  await expectText(page, ["member-1"]);
  await go(page, "#/keys?prefix=/flags/");
  await press(page, "Export", "Download");
  const file = await downloaded(".jsonl");
  await press(page, "Delete prefix", "Delete 3 keys", "Undo", "Revert 3 keys", "Close");
  assert.deepEqual(await api.keys("/flags/"), keys);

  await api.put("/flags/reviews", "changed");
  await press(page, "Import");
  await (await page.waitForSelector("input[type=file]"))?.uploadFile(file);
  await press(page, "Preview", "Import 1 key", "Close");
  assert.equal(await api.get("/flags/reviews"), "true");
});

tabTest("root revokes a lease, adds a role and saves a snapshot", ofMember, async (page) => {
  const lease = await api.enqueue("/locks/firefox", "");
  await logIn(page, "root", passwordOf("root"));
  await go(page, `#/leases?id=${BigInt(lease).toString(16)}`);
  await press(page, "Revoke…", "Revoke lease");
  await expectText(page, ["was revoked"]);
  assert.deepEqual(await api.keys("/locks/firefox/"), []);

  await go(page, "#/access");
  await press(page, "New role…");
  await page.locator("dialog input").fill("firefox");
  await press(page, "Create role");
  await expectText(page, ["Created the role firefox"]);

  await go(page, "#/maintenance");
  await press(page, "Download…", "Download");
  assert.ok(readFileSync(await downloaded(".db")).includes("/config/checkout/settings"));
});
