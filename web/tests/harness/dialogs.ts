// Operates the confirmations. With SCREENSHOTS=DIRECTORY, it also saves a picture of each.
import assert from "node:assert/strict";
import { dirname, join } from "node:path";
import type { Locator, Page } from "playwright-core";
import { settled } from "./browser.ts";
import { Program, binaries, temporaryDirectory } from "./process.ts";

export const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });

export async function picture(page: Page, name: string) {
  const directory = process.env.SCREENSHOTS;
  if (directory) await page.screenshot({ path: join(directory, `${name}.png`) });
}

/** Opens a dialog, and waits until it shows its facts. */
export async function ask(page: Page, name: string): Promise<Locator> {
  await button(page, name).click();
  await settled(page);
  return page.getByRole("dialog");
}

export async function confirm(page: Page, verb: string) {
  await picture(page, verb);
  await button(page, verb).click();
  await button(page, verb).waitFor({ state: "detached" });
  await settled(page);
}

/** Confirms, and expects the dialog to show the new fact instead of acting. */
export async function confirmOutdated(page: Page, verb: string, fact: string) {
  await button(page, verb).click();
  await page.getByText("nothing was done").waitFor();
  await page.getByRole("dialog").getByText(fact, { exact: true }).waitFor();
}

/** Runs the commands in `place` with the real etcdctl. `edit` replaces what a user would type. */
export async function runCommands(place: Locator, edit = (script: string) => script) {
  const script = edit((await place.locator(".command code").textContent()) ?? "");
  const tool = `etcdctl() { "$0/etcdctl" --dial-timeout=1m --command-timeout=1m "$@"; }`;
  const shell = new Program("bash", ["-ec", `${tool}\n${script}`, dirname(binaries.etcd())]);
  assert.equal(await shell.exitCode(), 0, `${script}\n${shell.output}`);
}

/** Downloads a snapshot from the page "Maintenance", and checks that etcd restores it. */
export async function downloadSnapshot(page: Page): Promise<string> {
  await ask(page, "Download…");
  const [download] = await Promise.all([page.waitForEvent("download"), confirm(page, "Download")]);
  const path = await download.path();
  const restore = ["snapshot", "restore", path, "--data-dir", temporaryDirectory()];
  const etcdutl = new Program(join(dirname(binaries.etcd()), "etcdutl"), restore);
  assert.equal(await etcdutl.exitCode(), 0, etcdutl.output);
  return path;
}
