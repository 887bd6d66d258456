// The writes of the Keys page: edits, conflicts, history, and operations on a prefix.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";

import { binaries, browserTest, checkAccessibility } from "./harness/index.ts";
import { go, shared, waitForText } from "./harness/index.ts";
import { append, closed, press, stored } from "./harness/keys.ts";

browserTest("an edit keeps the lease and every byte that was not edited", async ({ open }) => {
  const { cluster, site } = await shared.quorate();
  const lease = await cluster.api.grant(3600);
  const cases = [
    ['\ufeff{"n":12345678901234567890}\r\n', "\n", "\r\n"],
    ["mixed\r\nendings\n\r\u00a0\u2028\x1b[0m", "x", "x"],
    ["\0\x01", " 7f", "\x7f"],
  ] as const;
  const page = await open(site, "#/keys");
  for (const [index, [value, typed, added]] of cases.entries()) {
    const key = `/t/exact/${index}`;
    await cluster.api.put(key, value, lease);
    await go(page, `#/keys?key=${key}`);
    await press(page, "Edit");
    await append(page, typed);
    await press(page, "Review", "Save");
    await closed(page);
    const expected = Buffer.from(value + added);
    assert.deepEqual(await stored(cluster.api, key), { value: expected, lease });
  }
});

browserTest("a conflict saves nothing, and offers to merge or overwrite", async ({ open }) => {
  const { cluster, site } = await shared.quorate();
  const key = "/t/conflict";
  await cluster.api.put(key, "one\ntwo\nthree");
  const page = await open(site, `#/keys?key=${key}`);
  await press(page, "Edit");
  await append(page, " mine");
  await checkAccessibility(page);
  await page.evaluate(() => (location.hash = "#/overview"));
  await page.keyboard.press("Escape");
  await press(page, "Keep editing");
  await cluster.api.put(key, "theirs\ntwo\nthree");
  await press(page, "Review", "Save");
  await waitForText(page, ["Nothing was saved", "Their change"]);
  await checkAccessibility(page);
  await press(page, "Back to the editor", "Review", "Save");
  assert.equal(await cluster.api.get(key), "theirs\ntwo\nthree");
  await press(page, "Merge both changes", "Save");
  await closed(page);
  assert.equal(await cluster.api.get(key), "theirs\ntwo\nthree mine");

  await press(page, "Edit");
  await append(page, "!");
  await cluster.api.put(key, "replaced");
  await press(page, "Review", "Save", "Overwrite");
  await closed(page);
  assert.equal(await cluster.api.get(key), "theirs\ntwo\nthree mine!");
});

for (const product of ["quorate", "etcd"] as const) {
  browserTest(`a key is created, deleted and restored on ${product}`, async ({ open }) => {
    const { cluster, site } = await shared[product]();
    const key = "/t/life\r";
    const page = await open(site, "#/keys");
    await press(page, "New key");
    await page.getByRole("textbox", { name: "Key", exact: true }).fill("/t/life\\r");
    await append(page, "first");
    await press(page, "Review", "Save");
    await waitForText(page, ["Version 1"]);
    await cluster.api.put(key, "second");
    await press(page, "Delete", "Delete");
    await waitForText(page, ["deleted nothing"]);
    await press(page, "Show the key", "Delete", "Delete");
    await waitForText(page, ["This key does not exist"]);
    await page.getByRole("link", { name: "History" }).click();
    await page.getByRole("button", { name: /created/ }).click();
    await press(page, "Restore this value", "Save");
    await closed(page);
    assert.equal(await cluster.api.get(key), "first");
  });
}

browserTest("the equivalent command does what the page would do", async ({ open }) => {
  const { cluster, site } = await shared.quorate();
  const [key, typed] = [`-t "it's" (odd)`, `-a 'b' "c" \\d $e %s é`];
  const lease = await cluster.api.grant(3600);
  await cluster.api.put(key, "line\n", lease);
  const page = await open(site, `#/keys?key=${encodeURIComponent(key)}`);
  await press(page, "Edit");
  await append(page, typed);
  await press(page, "Review");
  const command = await page.locator("dialog .command code").innerText();
  const script = `etcdctl() { "$0" ctl "$@"; }; ${command}`;
  execFileSync("bash", ["-c", script, binaries.quorate()]);
  assert.deepEqual(await stored(cluster.api, key), { value: Buffer.from(`line\n${typed}`), lease });
});

for (const product of ["quorate", "etcd"] as const) {
  browserTest(`prefixes are renamed, copied and deleted on ${product}`, async ({ open, start }) => {
    const flags = ["--max-txn-ops=10", "--max-request-bytes=20000"];
    const cluster = await start({ product, flags });
    const { api } = cluster;
    const lease = await api.grant(3600);
    for (let n = 0; n < 30; n++) await api.put(`/a/${n}`, String(n).repeat(4000), lease);
    await api.put("/a/b/1", "inner");
    const page = await open(await cluster.startConsole(), "#/keys?prefix=/a/");
    await press(page, "Rename prefix");
    await page.getByLabel("New prefix").fill("/a/b/");
    await press(page, "Preview");
    await waitForText(page, ["31 keys will be renamed", "The prefixes overlap"]);
    await checkAccessibility(page);
    await api.put("/a/7", "changed");
    await press(page, "Rename 31 keys");
    await waitForText(page, ["30 keys were renamed", "1 key: changed after the preview"]);
    assert.equal(await api.get("/a/7"), "changed");
    assert.equal(await api.get("/a/b/b/1"), "inner");
    assert.deepEqual(await stored(api, "/a/b/1"), { value: Buffer.from("1".repeat(4000)), lease });

    await api.put("/c/2", "taken");
    await press(page, "Close", "Copy prefix");
    await page.getByLabel("New prefix").fill("/c/");
    await press(page, "Preview", "Copy 29 keys", "Close");
    assert.equal(await api.get("/c/2"), "taken");
    assert.equal((await api.keys("/c/")).length, 30);

    await press(page, "Delete prefix");
    await api.put("/c/new", "added");
    await press(page, "Delete 30 keys", "Close");
    assert.deepEqual(await api.keys("/c/"), ["/c/new"]);
    await press(page, "Delete prefix", "Delete 1 key");
    assert.deepEqual(await api.keys("/c/"), []);
    assert.equal((await api.keys("/a/")).length, 31);
  });
}

browserTest("a rename that loses its connection accounts for every key", async ({ open }) => {
  const { cluster, site } = await shared.quorate();
  await cluster.api.putAll(Array.from({ length: 30 }, (_, n) => [`/t/cut/${10 + n}`, "v"]));
  const page = await open(site, "#/keys?prefix=/t/cut/");
  let writes = 0;
  await page.route("**/txn", (route) => {
    const isWrite = route.request().postData()?.includes("request_put");
    return isWrite && ++writes === 2 ? route.abort() : route.continue();
  });
  await press(page, "Rename prefix");
  await page.getByLabel("New prefix").fill("/t/moved/");
  await press(page, "Preview", "Rename 30 keys");
  await waitForText(page, ["8 keys were renamed", "16 keys: in a request", "6 keys: not started"]);
  await checkAccessibility(page);
  const download = page.waitForEvent("download");
  await press(page, "Download the list of all keys");
  const report = readFileSync(await (await download).path(), "utf8");
  const done = [...report.matchAll(/^done\t.*\t(.*)$/gm)].map(([, target]) => target);
  assert.deepEqual(done, await cluster.api.keys("/t/moved/"));
});

for (const product of ["quorate", "etcd"] as const) {
  browserTest(`a rename that fills ${product} says what it did`, async ({ open, start }) => {
    const cluster = await start({ product, flags: ["--quota-backend-bytes=1600000"] });
    const { api } = cluster;
    // Use one transaction: after separate puts, etcd's file size depends on when it committed them.
    await api.putAll(Array.from({ length: 10 }, (_, n) => [`/a/${n}`, "x".repeat(100_000)]));
    const page = await open(await cluster.startConsole(), "#/keys?prefix=/a/");
    await press(page, "Rename prefix");
    await page.getByLabel("New prefix").fill("/b/");
    await press(page, "Preview", "Rename 10 keys");
    await waitForText(page, ["The database is full", "--quota-backend-bytes"]);
    const moved = (await api.keys("/b/")).length;
    await waitForText(page, [`${moved} keys were renamed`]);
    assert.equal(await page.getByText("perhaps").count(), 0);
    if (product === "etcd") return;
    await press(page, "Close");
    await page.evaluate(() => (location.hash = "#/keys?view=space&prefix=/"));
    await waitForText(page, ["deleted /a/0"]);
  });
}
