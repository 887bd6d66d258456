// The Overview page while members fail and alarms are raised.
import assert from "node:assert/strict";
import { browserTest, checkAccessibility, waitForText } from "./harness/index.ts";

browserTest("the overview follows a cluster from healthy to gone", async ({ open, start }) => {
  const cluster = await start({ size: 3, flags: ["--enable-console"] });
  const page = await open(cluster.memberConsole(), "#/overview");
  await waitForText(page, ["Healthy 3 of 3", "Members that may fail 1"]);

  const chart = page.locator(".chart", { hasText: "Database size" });
  await chart.locator(".chart-plot").hover();
  await chart.getByText(/^at \d\d:\d\d:\d\d$/).waitFor();
  assert.match(await chart.locator("dl").innerText(), /member-3\s+[\d.]+ [kM]B/);

  await cluster.member(2).program.kill();
  await waitForText(page, ["Degraded 2 of 3", "may fail 0", "member-3 is unreachable"]);
  await page.getByRole("row", { name: /member-3 unreachable/ }).waitFor();

  await cluster.member(1).program.kill();
  await waitForText(page, ["No quorum", "Leader None", "but only 1 answers", "utl rescue"]);
  await checkAccessibility(page);

  await cluster.member(0).program.kill();
  await page.getByRole("alert").getByText("Disconnected.").waitFor();
  await waitForText(page, ["Status Unknown", "member-1 was no leader"]);
});

browserTest("a full quota is shown with its remedy", async ({ open, start }) => {
  const flags = ["--enable-console", "--quota-backend-bytes=1000000"];
  const cluster = await start({ flags: [...flags, "--auto-disarm-nospace=false"] });
  await assert.rejects(async () => {
    for (let i = 0; i < 100; i++) await cluster.api.put(`/large/${i}`, "x".repeat(100_000));
  }, /database space exceeded/);
  const page = await open(cluster.memberConsole(), "#/overview");
  await waitForText(page, ["Status Alarm", "NOSPACE from member-1", "compaction", "alarm disarm"]);
  await page.getByRole("link", { name: "See what takes the space" }).click();
  await waitForText(page, ["large/", "History"]);
});
