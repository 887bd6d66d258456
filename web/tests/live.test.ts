// The Live page: changes and top.
import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import type { Page } from "playwright-core";
import { browserTest, checkAccessibility, contentText, eventually } from "./harness/index.ts";
import { shared, waitForText } from "./harness/index.ts";
import { temporaryDirectory } from "./harness/process.ts";
import { startRelay } from "./harness/relay.ts";

function expectKeys(page: Page, keys: string[]) {
  const links = page.getByRole("table").getByRole("link");
  return eventually(async () => assert.deepEqual(await links.allInnerTexts(), keys));
}

browserTest("changes can be filtered and paused, and secrets are hidden", async (tools) => {
  const cluster = await tools.start({ flags: ["--enable-console"] });
  const { api } = cluster;
  const page = await tools.open(cluster.memberConsole(), "#/live?prefix=/registry/");
  await api.put("/other", "1");
  await api.put("/registry/secrets/a", "hunter2");
  await api.put("/registry/b\r", "<b>bold</b>");
  await api.delete("/registry/b\r");
  await expectKeys(page, ["/registry/b\\r", "/registry/b\\r", "/registry/secrets/a"]);
  assert.match(await contentText(page), /delete .* create .* <b>bold<\/b>/);
  assert.ok(!(await page.content()).includes("hunter2"));
  await page.getByRole("button", { name: "Show secret" }).click();
  await waitForText(page, ["hunter2"]);

  await page.getByRole("button", { name: "Pause" }).click();
  await page.getByLabel("Key contains").fill("SECRET");
  await api.put("/registry/secrets/c", "");
  await waitForText(page, ["1 new since the pause"]);
  await expectKeys(page, ["/registry/secrets/a"]);
  await page.getByRole("button", { name: "Resume" }).click();
  await expectKeys(page, ["/registry/secrets/c", "/registry/secrets/a"]);

  // Neither the filter nor a look at a key loses rows.
  await api.put("/registry/d", "");
  await waitForText(page, ["5 changes received"]);
  await page.getByLabel("Key contains").fill("");
  await page.getByRole("link", { name: "/registry/d" }).click();
  await waitForText(page, ["Version 1"]);
  await api.put("/registry/e", "");
  await page.goBack();
  await waitForText(page, ["6 changes received", "/registry/e", "/registry/d", "/registry/b"]);

  await api.putAll(Array.from({ length: 2000 }, (_, i) => [`/registry/many/${i}`, ""]));
  await waitForText(page, [
    "2,006 changes received; rows before the newest 300 are dropped",
    "/registry/many/1999",
  ]);
  assert.equal(await page.locator("tbody tr").count(), 300);
});

browserTest("changes resume after an outage, and a compaction is reported", async (tools) => {
  const cluster = await tools.start({ flags: ["--enable-console"] });
  const { api } = cluster;
  const relay = await startRelay(cluster.memberConsole());
  const page = await tools.open(relay.site, "#/live");
  const banner = page.getByRole("alert").getByText("Disconnected.");
  const duringOutage = async (change: () => Promise<unknown>) => {
    relay.cut();
    await banner.waitFor();
    await change();
    relay.mend();
    await banner.waitFor({ state: "detached" });
  };
  await api.put("a", "");
  await expectKeys(page, ["a"]);
  await duringOutage(() => api.put("b", ""));
  await expectKeys(page, ["b", "a"]);
  assert.doesNotMatch(await contentText(page), /missing|earlier state/);

  await duringOutage(async () => {
    for (const key of ["lost", "lost", "c"]) await api.put(key, "");
    await api.call("kv/compaction", { revision: 6, physical: true });
  });
  await expectKeys(page, ["c", "b", "a"]);
  await waitForText(page, ["Revisions between 4 and 5 were compacted"]);
});

browserTest(
  "a cluster that has gone back is noticed, even after it has overtaken",
  async (tools) => {
    const directory = temporaryDirectory();
    const cluster = await tools.start({ flags: ["--enable-console", `--data-dir=${directory}`] });
    const member = cluster.member(0);
    const relay = await startRelay(cluster.memberConsole());
    const page = await tools.open(relay.site, "#/live");
    await waitForText(page, ["No changes yet"]);
    for (let n = 0; n < 20; n++) await member.api.put(`/old/${n}`, "");
    await waitForText(page, ["20 changes received"]);
    relay.cut();
    await member.program.kill();
    rmSync(directory, { recursive: true });
    member.program = member.program.startAgain();
    await member.program.waitFor(() => member.api.get("ready"));
    for (let n = 0; n < 25; n++) await member.api.put(`/new/${n}`, "");
    relay.mend();
    await waitForText(page, ["/new/24", "has gone back to an earlier state"]);
  },
);

browserTest("the watch follows quorate console away from a member that hangs", async (tools) => {
  const cluster = await tools.start({ size: 3 });
  const leader = await cluster.leader();
  cluster.members.sort((a, b) => Number(a === leader) - Number(b === leader));
  // Without pings, nothing else would end the watch.
  const site = await cluster.startConsole({ flags: ["--keepalive-time=0"] });
  const page = await tools.open(site, "#/live");
  await waitForText(page, ["No changes yet"]);
  cluster.member(0).program.setFrozen(true);
  await leader.api.put("/after", "");
  await waitForText(page, ["/after"]);
});

browserTest("changes catch up on more than the largest response", async (tools) => {
  const cluster = await tools.start();
  const site = await cluster.startConsole({ flags: ["--max-recv-bytes=4000000"] });
  const relay = await startRelay(site);
  const page = await tools.open({ ...relay.site, secret: site.secret }, "#/live");
  await waitForText(page, ["No changes yet"]);
  relay.cut();
  for (let n = 0; n < 6; n++) await cluster.api.put(`/large/${n}`, "x".repeat(1_400_000));
  relay.mend();
  await waitForText(page, ["6 changes received", "/large/5"]);
});

browserTest("a restricted user is offered the prefixes that they may watch", async ({ open }) => {
  const page = await open((await shared.secured()).site, "#/live");
  await waitForText(page, ["Choose a prefix to watch: /config/ /flags/ /locks/ /services/"]);
  await page.getByRole("link", { name: "/services/" }).click();
  await waitForText(page, ["No changes yet", "watch --prefix /services/"]);
});

browserTest("top leads from a busy prefix to its keys", async ({ open }) => {
  const { cluster, site } = await shared.quorate();
  const page = await open(site, "#/live?view=top");
  const write = () => cluster.api.put("/top/busy/inner/key", "value");
  await waitForText(page, ["/top/busy/", "Put"], write);
  await page.getByRole("link", { name: "/top/busy/" }).click();
  await waitForText(page, ["top --depth 2 /top/busy/"]);
  await eventually(async () => {
    await write();
    assert.equal(await page.getByRole("link", { name: "/top/busy/inner/key" }).count(), 1);
  });
  await page.getByRole("button", { name: "Pause" }).click();
  await checkAccessibility(page);
});

browserTest("a narrow window leaves room for the values", async (tools) => {
  const { cluster, site } = await shared.quorate();
  const page = await tools.open(site, "#/live?prefix=/t/narrow");
  await page.setViewportSize({ width: 780, height: 800 });
  await cluster.api.put("/t/narrow", "a value");
  const box = await page.getByRole("cell", { name: "a value" }).boundingBox();
  assert.ok(box && box.width > 150 && box.x + box.width <= 780, JSON.stringify(box));
});
