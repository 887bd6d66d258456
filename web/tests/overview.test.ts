// The Overview page while members fail and alarms are raised.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { picture } from "./harness/dialogs.ts";
import { binaries, eventually } from "./harness/process.ts";
import { addUser, browserTest, checkAccessibility, logIn, waitForText } from "./harness/index.ts";

browserTest("the overview follows a cluster from healthy to gone", async ({ open, start }) => {
  const cluster = await start({ size: 3, flags: ["--enable-console"] });
  const page = await open(cluster.memberConsole(), "#/overview");
  await waitForText(page, ["Partly checked 3 of 3", "Members that may fail 1"]);

  const chart = page.locator(".chart", { hasText: "Database size" });
  await chart.locator(".chart-plot").hover();
  await chart.getByText(/^at \d\d:\d\d:\d\d$/).waitFor();
  assert.match(await chart.locator("dl").innerText(), /member-3\s+[\d.]+ [kM]B/);

  await cluster.member(2).program.kill();
  await waitForText(page, ["Degraded 2 of 3", "may fail 0", "member-3 is unreachable"]);
  // A round of questions that began before the kill knows only of the lost connections.
  await waitForText(page, ["requests are still served", "nothing listens"]);
  await page.getByRole("row", { name: /member-3 unreachable/ }).waitFor();
  const card = page.locator(".finding", { hasText: "member-3" });
  // The peers' lost connections are part of the same incident.
  await card.getByText(/to member-3 have failed/).waitFor({ state: "attached" });
  assert.equal(await card.count(), 1);
  assert.match(await card.innerText(), /^member-3 is unreachable[^]*nothing listens[^]*Start it/);
  assert.doesNotMatch(await card.innerText(), /have failed|Last resort/);
  await checkAccessibility(page);
  await picture(page, "dead-member");
  const removal = page.locator(".finding code", { hasText: "member remove" });
  await removal.waitFor({ state: "attached" });
  assert.ok(!(await removal.isVisible()));
  await card.getByText("Evidence and further steps").click();
  assert.ok(!(await removal.isVisible()));
  await page.getByText("Last resort").click();
  await waitForText(page, ["snapshot save", "member remove"]);
  assert.match((await removal.textContent()) ?? "", /snapshot save .* &&\n.*member remove/);

  await cluster.member(1).program.kill();
  await waitForText(page, ["No quorum", "Leader None", "Likely cause: member-2 is unreachable"]);
  await page.getByText("Answering: 1").waitFor({ state: "attached" });
  await page.getByText("utl rescue").waitFor({ state: "attached" });
  await checkAccessibility(page);

  await cluster.member(0).program.kill();
  await page.getByRole("alert").getByText("Disconnected.").waitFor();
  await waitForText(page, ["Status Unknown", "member-1 was no leader"]);
});

browserTest("no verdict stays while its members hang", async ({ open, start }) => {
  const cluster = await start({ flags: ["--enable-console"] });
  const overview = await open(cluster.memberConsole(), "#/overview");
  // The verdict must go before the request fails, so no request times out here.
  await overview.evaluate(() => (AbortSignal.timeout = () => new AbortController().signal));
  const live = await open(cluster.memberConsole(), "#/live");
  const badge = (text: string) => live.locator(".badge").getByText(text, { exact: true }).waitFor();
  await badge("live");
  cluster.member(0).program.setFrozen(true);
  await waitForText(overview, ["Status Unknown", "was healthy"]);
  await badge("no answer");
  await picture(live, "silent-member");
  cluster.member(0).program.setFrozen(false);
  await badge("live");
  await waitForText(overview, ["1 of 1 voter healthy"]);
});

browserTest("a login leaves no trouble behind", async ({ open, start }) => {
  const cluster = await start({ flags: ["--enable-console"] });
  await addUser(cluster.api, "root", ["root"]);
  await cluster.enableAuth();
  const page = await open(cluster.memberConsole(), "#/overview");
  await logIn(page, "root");
  await waitForText(page, ["1 of 1 voter healthy"]);
  assert.equal(await page.getByText(/request refused|without a user/).count(), 0);
});

browserTest("recent trouble is shown as text, and only to root", async ({ open, start }) => {
  const cluster = await start({ flags: ["--enable-console"] });
  await cluster.api.call("auth/role/add", { name: "root" });
  await addUser(cluster.api, "root", ["root"]);
  await addUser(cluster.api, "bob", []);
  await cluster.enableAuth();
  const name = "<img src=x onerror=alert(1)>";
  await assert.rejects(cluster.member(0).api.login(name, "wrong"));

  const page = await open(cluster.memberConsole(), "#/overview");
  await logIn(page, "root");
  const trouble = page.locator(".trouble");
  await trouble.getByText("member-1 logged: invalid authentication").waitFor({ state: "attached" });
  assert.ok((await trouble.textContent())?.includes(`user=${name}`));
  assert.equal(await trouble.locator("img").count(), 0);
  await waitForText(page, ["Recent trouble"]);
  await checkAccessibility(page);

  const other = await open(cluster.memberConsole(), "#/overview");
  await logIn(other, "bob");
  await other.getByText("What was not checked").click();
  await waitForText(other, ["could not be seen: that needs the role root"]);
  assert.ok(!(await other.content()).includes("onerror"));
});

for (const product of ["quorate", "etcd"] as const) {
  browserTest(
    `the remedy for a full quota works as pasted on ${product}`,
    async ({ open, start }) => {
      const isEtcd = product === "etcd";
      const own = isEtcd ? [] : ["--enable-console", "--auto-disarm-nospace=false"];
      const flags = ["--quota-backend-bytes=2000000", ...own];
      const cluster = await start({ product, flags, size: isEtcd ? 3 : 1, tls: isEtcd });
      await assert.rejects(async () => {
        for (let i = 0; i < 1000; i++) await cluster.api.put("/large/a", "x".repeat(50_000));
      }, /database space exceeded/);
      const page = await open(
        isEtcd ? await cluster.startConsole() : cluster.memberConsole(),
        "#/overview",
      );
      await waitForText(page, ["Status Alarm", "rejects writes"]);
      const card = page.locator(".finding", { hasText: "rejects writes" });
      assert.match(await card.innerText(), /Maintenance[^]*compaction/);
      await picture(page, `full-${product}`);
      await card.getByText("Evidence and further steps").click();
      await waitForText(page, ["compaction --physical", "alarm disarm"]);
      await checkAccessibility(page);
      const box = (part: string) => page.locator(`.finding ${part}`).first().boundingBox();
      const [line, connection] = [await box("code"), await box(".connection")];
      assert.ok(line && connection && connection.width < line.width / 2, "the verb is hidden");
      // A slow answer draws the card again, which folds the further steps.
      const commands = await eventually(async () => {
        const steps = await page.locator(".finding code").allTextContents();
        assert.match(steps.join(), /alarm disarm/);
        return steps;
      });
      await page.getByRole("link", { name: "See what takes the space" }).click();
      await waitForText(page, ["large/"]);

      const script = [
        'quorate() { "$0" "$@"; }',
        // The remedy saves a snapshot into the current directory.
        `saved=$(mktemp -d); trap 'rm -r "$saved"' EXIT; cd "$saved"`,
        "export ETCDCTL_ENDPOINTS=unix:none ETCDCTL_COMMAND_TIMEOUT=1m ETCDCTL_DIAL_TIMEOUT=1m",
        isEtcd ? "export ETCDCTL_CACERT=none ETCDCTL_CERT=none ETCDCTL_KEY=none" : "",
        // `-e` passes over a failure within a chain.
        ...commands.map((chain) => `${chain} || exit`),
      ].join("\n");
      await promisify(execFile)("bash", ["-ec", script, binaries.quorate()]);
      await cluster.api.put("/after", "1");
      await page.getByRole("link", { name: "Overview", exact: true }).first().click();
      await waitForText(page, ["Status Partly checked"]);
    },
  );
}
