// The Keys page: leases in writes, undo, export and import, permissions, and a lost quorum.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";

import type { Page } from "playwright-core";

import { picture } from "./harness/dialogs.ts";
import { type Cluster, binaries, browserTest, checkAccessibility } from "./harness/index.ts";
import { contentText, eventually, go, prefixRange, settled } from "./harness/index.ts";
import { addRole, addUser, logIn, shared, waitForText } from "./harness/index.ts";
import { append, chooseFile, closed, downloadExport, press } from "./harness/keys.ts";
import { runShownCommand, stored } from "./harness/keys.ts";

/** A member's own console for Quorate, and `quorate console` for etcd. */
const SETUPS = [
  {
    product: "quorate",
    flags: ["--enable-console"],
    siteOf: async (cluster: Cluster) => cluster.memberConsole(),
  },
  { product: "etcd", flags: [], siteOf: (cluster: Cluster) => cluster.startConsole() },
] as const;

function ctl(cluster: Cluster, ...args: string[]): string {
  const all = ["ctl", `--endpoints=${cluster.member(0).url}`, "--command-timeout=1m", ...args];
  return execFileSync(binaries.quorate(), all, { encoding: "utf8", stdio: "pipe" });
}

/** Waits until exactly these actions on keys are enabled. */
function expectOffered(page: Page, expected: string[]) {
  const hasText = /^(Import|Export|New key|Edit|Create|Delete|Undo|.* prefix|.* this value)$/;
  return eventually(async () => {
    const names = await page.locator("main button:enabled", { hasText }).allInnerTexts();
    assert.deepEqual([...new Set(names)], expected);
  });
}

async function undo(page: Page, change: string) {
  await page.getByRole("row").filter({ hasText: change }).first().getByRole("button").click();
  await settled(page);
}

browserTest("a restored key gets its lease back, or a warning", async ({ open }) => {
  const { cluster, site } = await shared.quorate();
  const { api } = cluster;
  const [key, lease] = ["/t/restored", await api.grant(3600)];
  await api.put(key, "held", lease);
  const page = await open(site, `#/keys?key=${key}&tab=history`);
  // The page still shows the key with this very value.
  await api.delete(key);
  await press(page, "Revert to this value");
  await picture(page, "keys-restore");
  await runShownCommand(page);
  assert.equal((await stored(api, key)).lease, lease);
  await api.delete(key);
  await press(page, "Save");
  await closed(page);
  assert.equal((await stored(api, key)).lease, lease);

  await api.put(key, "newer", lease);
  await press(page, "Edit");
  await append(page, "!");
  await api.delete(key);
  await press(page, "Review", "Save");
  await waitForText(page, ["Somebody deleted this key", "Attach the key to its lease"]);
  await api.call("lease/revoke", { ID: lease });
  await press(page, "Save");
  await waitForText(page, ["has ended", "never expires"]);
  assert.equal(await api.get(key), undefined);
  await press(page, "Save without a lease");
  assert.equal(await api.get(key), "newer!");
});

async function copyOverLease(page: Page, { api }: Cluster) {
  for (const key of ["/c/from/a", "/c/to/a"]) await api.put(key, "", await api.grant(3600));
  await go(page, "#/keys?prefix=/c/from/");
  await press(page, "Copy prefix");
  await page.getByLabel("New prefix").fill("/c/to/");
  await page.getByLabel("Overwrite existing keys").check();
  await page.getByLabel("Attach each copy").uncheck();
  await press(page, "Preview");
  await waitForText(page, ["1 of them loses its lease", "1 key will be copied without the lease"]);
}

async function createWithTtl(page: Page, { api }: Cluster) {
  const value = '$HOME `x` \\\\ \\n "!"';
  const ttlOf = async (key: string) => {
    const ID = (await stored(api, key)).lease;
    return (await api.call<{ grantedTTL: string }>("lease/timetolive", { ID })).grantedTTL;
  };
  await press(page, "New key");
  await page.getByRole("textbox", { name: "Key", exact: true }).fill("/ttl");
  await append(page, value);
  await page.getByLabel("TTL").fill("1h");
  await press(page, "Review");
  await waitForText(page, ["Enter a TTL"]);
  await picture(page, "keys-ttl");
  await page.getByLabel("TTL").fill("3600");
  await press(page, "Review");
  await picture(page, "keys-ttl-review");
  await runShownCommand(page);
  assert.deepEqual([await api.get("/ttl"), await ttlOf("/ttl")], [value, "3600"]);
  const { lease } = await stored(api, "/ttl");
  await press(page, "Save");
  await waitForText(page, ["exists already", "a new lease instead of"]);
  assert.deepEqual((await api.call<{ leases: object }>("lease/leases")).leases, [{ ID: lease }]);
  await press(page, "Overwrite");
  assert.notEqual((await stored(api, "/ttl")).lease, lease);
  assert.equal(await ttlOf("/ttl"), "3600");
}

async function undoDeletion(page: Page, { api }: Cluster) {
  const [held, ended, late] = [await api.grant(3600), await api.grant(3600), await api.grant(3600)];
  for (const [name, lease] of Object.entries({ held, ended, late }))
    await api.put(`/u/${name}`, name, lease);
  for (const name of ["plain", "again", "racing"]) await api.put(`/u/${name}`, name);
  const { header } = await api.call<{ header: { revision: string } }>(
    "kv/deleterange",
    prefixRange("/u/"),
  );
  await api.call("kv/compaction", { revision: Number(header.revision) - 1 });
  await api.call("lease/revoke", { ID: ended });
  await api.put("/u/again", "theirs", held);
  await api.put("/u/new", "new");
  await go(page, "#/keys?prefix=/u/&tab=history");
  await waitForText(page, ["6 deleted", "was compacted"]);
  await picture(page, "keys-prefix-history");
  await undo(page, "6 deleted");
  await waitForText(page, ["2 to create, 4 to skip", "held its lease is still live"]);
  await page.getByLabel("live leases").check();
  await waitForText(page, [
    "4 to create, 2 to skip",
    "again changed again later",
    "ended its lease",
  ]);
  await api.put("/u/racing", "theirs");
  await api.call("lease/revoke", { ID: late });
  await press(page, "Revert 4 keys");
  await waitForText(page, ["2 keys were reverted", "1 key: changed after", "lease ended after"]);
  assert.deepEqual(await stored(api, "/u/held"), { value: Buffer.from("held"), lease: held });
  for (const key of ["/u/again", "/u/racing"]) assert.equal(await api.get(key), "theirs");
  await press(page, "Close");

  // The deletion moves to the second page.
  for (let count = 0; count < 100; count++) await api.put("/u/new", String(count));
  await go(page, "#/keys?prefix=/u/&tab=history");
  await press(page, "Older");
  await undo(page, "6 deleted");
  await page.getByLabel("all later changes").check();
  await page.getByLabel("cannot get their lease").check();
  await waitForText(page, ["again it has a lease"]);
  await page.getByLabel("live leases").check();
  await waitForText(page, ["1 to delete, 2 to change, 2 to create", "3 keys lose their leases"]);
  await page.getByRole("row", { name: "/u/again" }).getByText("Diff").click();
  await waitForText(page, ["theirs"]);
  await picture(page, "keys-undo");
  await press(page, "Revert 5 keys", "Close");
  const keys = await api.keys("/u/");
  assert.equal(keys.length, 6);
  for (const key of keys) assert.equal(`/u/${await api.get(key)}`, key);
}

async function exportAndImport(page: Page, cluster: Cluster) {
  const { api } = cluster;
  const lease = await api.grant(3600);
  for (let n = 0; n < 12; n++) await api.put(`/e/${n}`, `é😀\r\n"${n}`);
  await api.put(Buffer.from("/e/\xff", "latin1"), Uint8Array.of(0, 255));
  await api.put("/e/leased", "\u0085", await api.grant(3600, "-5"));
  await api.put("/i/0", "old", lease);
  await go(page, "#/keys?prefix=/e/");
  await press(page, "Export");
  const file = ctl(cluster, "export", "/e/");
  assert.equal(await downloadExport(page), file);

  await press(page, "Import");
  await page.getByLabel("File", { exact: true }).dispatchEvent("cancel");
  const path = await chooseFile(page, file.replace("/e/3", "/e/x"));
  await waitForText(page, ["the checksum does not match"]);
  await chooseFile(page, file, path);
  await page.getByLabel("Import to prefix").fill("/i/");
  await press(page, "Preview");
  await waitForText(page, ["12 to create, 2 to skip", "/i/0 it has a lease", "it had a lease"]);
  await picture(page, "keys-import");
  await page.getByLabel("had a lease").check();
  await page.getByLabel("live leases").check();
  await press(page, "Preview", "Import 14 keys", "Close");
  assert.equal((await stored(api, "/i/0")).lease, lease);
  const rows = (text: string) => text.match(/"value\w*":"(\\.|[^"])*"/g);
  assert.deepEqual(rows(ctl(cluster, "export", "/i/")), rows(file));
}

/** A user who may write only /s/ has keys whose leases also have a readable or a hidden key. */
async function useSharedLeases(page: Page, cluster: Cluster) {
  await addRole(cluster.api, "team", [
    ["READWRITE", prefixRange("/s/")],
    ["READ", prefixRange("/readable/")],
  ]);
  await addUser(cluster.api, "ann", ["team"]);
  await addUser(cluster.api, "root", ["root"]);
  await cluster.enableAuth();
  const { api } = cluster;
  const leases = { own: "11", readable: "12", hidden: "13" };
  for (const [name, id] of Object.entries(leases))
    await api.put(`/s/a/${name}`, name, await api.grant(3600, id));
  await api.put("/readable/key", "", leases.readable);
  await api.put("/hidden/key", "", leases.hidden);
  await api.call("kv/deleterange", prefixRange("/s/"));
  for (const value of ["old", "new"]) await api.put("/s/a/kept", value, leases.hidden);
  await page.reload();
  await logIn(page, "ann");
  await go(page, "#/keys?prefix=/s/a/&tab=history");
  await undo(page, "1 changed");
  await page.getByLabel("live leases").check();
  await press(page, "Revert 1 key", "Close");
  const kept = { value: Buffer.from("old"), lease: leases.hidden };
  assert.deepEqual(await stored(api, "/s/a/kept"), kept);

  await go(page, "#/keys?prefix=/s/a/&tab=history");
  await undo(page, "3 deleted");
  await page.getByLabel("live leases").check();
  await waitForText(page, ["1 to create, 2 to skip", "hidden its lease is shared"]);
  await picture(page, "keys-shared-undo");
  await page.getByLabel("cannot get their lease").check();
  await waitForText(page, ["2 keys lose their leases"]);
  await press(page, "Revert 3 keys", "Close");
  assert.equal((await stored(api, "/s/a/own")).lease, leases.own);

  for (const action of ["Rename prefix", "Copy prefix"]) {
    await page.keyboard.press("Escape");
    await closed(page);
    await press(page, action);
    await page.getByLabel("New prefix").fill("/s/b/");
    await press(page, "Preview");
    await waitForText(page, ["The lease of /s/a/kept is shared"]);
  }
  await picture(page, "keys-shared-copy");
  await page.getByLabel("Attach each copy").uncheck();
  await press(page, "Preview", "Copy 4 keys", "Close");
  assert.equal((await api.keys("/s/b/")).length, 4);

  await api.delete("/s/a/own");
  await go(page, "#/keys?key=/s/a/own&tab=history");
  await press(page, "Restore this value");
  await waitForText(page, ["Attach the key to its lease"]);
  await api.put("/hidden/late", "", leases.own);
  await press(page, "Save");
  await waitForText(page, ["of this value is shared"]);
  await picture(page, "keys-shared-restore");
  await press(page, "Cancel", "Restore this value", "Save without a lease");
  assert.equal(await api.get("/s/a/own"), "own");
}

for (const { product, flags, siteOf } of SETUPS) {
  browserTest(
    `a TTL, undo, export, import and copy work on ${product}`,
    async ({ open, start }) => {
      const cluster = await start({ product, flags: [...flags, "--max-txn-ops=5"] });
      const page = await open(await siteOf(cluster), "#/keys");
      await createWithTtl(page, cluster);
      await undoDeletion(page, cluster);
      await exportAndImport(page, cluster);
      await copyOverLease(page, cluster);
      await useSharedLeases(page, cluster);
    },
  );

  browserTest(`keys are read without a quorum on ${product}`, async ({ open, start }) => {
    const cluster = await start({ product, size: 2, flags: [...flags] });
    await cluster.api.put("/other", "");
    await cluster.api.put("/app/config", "kept value");
    const site = await siteOf(cluster);
    await cluster.member(1).program.kill();
    const page = await open(site, "#/keys?prefix=/app/");
    await waitForText(page, ["Possibly stale", "config", "ls --consistency=s"]);
    await expectOffered(page, ["Export"]);
    await press(page, "Export");
    await picture(page, "keys-stale");
    assert.equal(await downloadExport(page), ctl(cluster, "export", "/app/", "--consistency=s"));
    for (const [query, text] of [
      ["view=space", "/app/ 1"],
      ["view=search&q=kept&in=values", "1 match"],
      ["key=/app/config&tab=history", "kept value"],
    ] as const) {
      await go(page, `#/keys?${query}`);
      await waitForText(page, ["Possibly stale", text]);
    }
    cluster.member(1).program = cluster.member(1).program.startAgain();
    await expectOffered(page, ["Import", "New key", "Edit", "Delete", "Revert to this value"]);
    assert.doesNotMatch(await contentText(page), /stale|consistency/);
  });
}

for (const [product, changed, changes] of [
  ["quorate", 1, /999 deleted/],
  ["etcd", 1, /999 deleted/],
  ["quorate", 200, /64 deleted/],
] as const) {
  const name = `a deletion that passes over ${changed} of its keys is undone at once on ${product}`;
  browserTest(name, async ({ open }) => {
    const { cluster, site } = await shared[product]();
    const prefix = `/t/beat-${changed}/`;
    const keys = Array.from({ length: 1000 }, (_, n) => `${prefix}${1000 + n}`);
    await cluster.api.putAll(keys.map((key) => [key, "old"]));
    const beating = keys.filter((_, n) => n % 5 === 2).slice(0, changed);
    const beat = (value: string) => cluster.api.putAll(beating.map((key) => [key, value]));
    const page = await open(site, `#/keys?prefix=${prefix}`);
    await press(page, "Delete prefix");
    await beat("first");
    await press(page, "Delete 1,000 keys");
    await beat("second");
    await press(page, "Undo", `Revert ${1000 - changed} keys`, "Close");
    assert.deepEqual(await cluster.api.keys(prefix), keys);
    assert.equal(await cluster.api.get(beating[0] ?? ""), "second");
    await go(page, `#/keys?prefix=${prefix}&tab=history`);
    await page.getByText(changes).first().waitFor();
  });
}

browserTest("a preview begins with the keys that it harms", async ({ open }) => {
  const { cluster, site } = await shared.quorate();
  const { api } = cluster;
  await api.putAll(Array.from({ length: 300 }, (_, n) => [`/t/harm/${n}`, "old"]));
  await api.call("kv/deleterange", prefixRange("/t/harm/"));
  for (const name of ["99", "new"]) await api.put(`/t/harm/${name}`, "new");
  const page = await open(site, "#/keys?prefix=/t/harm/&tab=history");
  await undo(page, "300 deleted");
  await page.getByLabel("all later changes").check();
  await waitForText(page, ["Value delete /t/harm/new Diff change /t/harm/99 Diff create"]);
  await picture(page, "keys-harm");
});

for (const { product, flags, siteOf } of SETUPS) {
  browserTest(`the history says where it has searched on ${product}`, async ({ open, start }) => {
    const cluster = await start({ product, flags: [...flags] });
    const { api } = cluster;
    await api.put("/gone/a", "");
    await api.delete("/gone/a");
    for (let n = 0; n < 2; n++) await api.put("/other", "");
    const page = await open(await siteOf(cluster), "#/keys");
    // So many writes take long, and the page counts revisions alike for both products.
    if (product === "quorate") {
      const write = async () => {
        for (let n = 0; n < 500; n++) await api.put("/other", "");
      };
      await Promise.all(Array.from({ length: 20 }, write));
      await go(page, "#/keys?prefix=/gone/&tab=history");
      await waitForText(page, ["No changes found in revisions 6 to 10005", "Press Older"]);
      await picture(page, "keys-history-searched");
      await press(page, "Older");
      await waitForText(page, ["1 deleted"]);
      await go(page, "#/overview");
    }
    await api.call("kv/compaction", { revision: 5, physical: true });
    await go(page, "#/keys?prefix=/gone/&tab=history");
    await waitForText(page, ["No changes"]);
    if (product === "quorate") await press(page, "Older");
    await waitForText(page, ["no older history", "before revision 6 was compacted"]);
  });
}

browserTest("a restricted user is offered only permitted actions on keys", async ({ open }) => {
  const { cluster, site } = await shared.secured();
  const { api } = cluster;
  await api.put("/flags/t-offered/a", "1");
  const page = await open(site, "#/keys?key=/flags/t-offered/a&tab=history");
  await expectOffered(page, ["Import"]);
  await go(page, "#/keys?prefix=/");
  await expectOffered(page, ["Import", "New key"]);
  await press(page, "New key", "Review");
  await waitForText(page, ["You may not write this key"]);
  await page.getByRole("textbox", { name: "Key", exact: true }).fill("/config/t-offered/ttl");
  await page.getByLabel("TTL").fill("3600");
  await press(page, "Review", "Save");
  assert.ok((await stored(api, "/config/t-offered/ttl")).lease);

  await go(page, "#/keys?prefix=/flags/t-offered/&tab=history");
  await waitForText(page, ["1 created"]);
  await expectOffered(page, ["Import", "Export", "Copy prefix"]);
  await press(page, "Export");
  const file = await downloadExport(page);
  await press(page, "Import");
  await chooseFile(page, file);
  await press(page, "Preview");
  await waitForText(page, ["you may not change it", "Import 0 keys"]);
  await page.getByLabel("Import to prefix").fill("/config/t-offered/");
  await press(page, "Preview");
  await checkAccessibility(page);
  await press(page, "Import 1 key", "Close");
  assert.equal(await api.get("/config/t-offered/a"), "1");
  await page.getByRole("link", { name: "History" }).click();
  await undo(page, "t-offered/a");
  await press(page, "Revert 1 key");
  assert.deepEqual(await api.keys("/config/t-offered/"), ["/config/t-offered/ttl"]);
});

browserTest("a read-only console exports keys, and offers no change", async ({ open, start }) => {
  const cluster = await start({ flags: ["--enable-console", "--console-read-only"] });
  await cluster.api.put("/registry/secrets/a", "1");
  for (const site of [
    await cluster.startConsole({ flags: ["--read-only"] }),
    cluster.memberConsole(),
  ]) {
    const page = await open(site, "#/keys?prefix=/&tab=history");
    await waitForText(page, ["1 created"]);
    await expectOffered(page, ["Export"]);
    await press(page, "Export");
    await waitForText(page, ["1 secret"]);
    assert.equal(await downloadExport(page), ctl(cluster, "export", "/"));
  }
});
