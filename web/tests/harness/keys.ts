// Steps that the tests of the Keys page share.

import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";

import type { Page } from "playwright-core";

import { type Api, base64 } from "./api.ts";
import { settled } from "./browser.ts";
import { binaries, temporaryDirectory } from "./process.ts";

export const editor = (page: Page) => page.getByRole("textbox", { name: "Value" });
export const closed = (page: Page) => page.getByRole("dialog").waitFor({ state: "detached" });

export async function press(page: Page, ...names: string[]) {
  for (const name of names) {
    const dialog = page.getByRole("dialog");
    const scope = (await dialog.count()) > 0 ? dialog : page;
    await scope.getByRole("button", { name, exact: true }).click();
    await settled(page);
  }
}

export async function append(page: Page, text: string) {
  await editor(page).press("Control+End");
  await page.keyboard.type(text);
}

export async function stored(api: Api, key: string) {
  type Response = { kvs: { value: string; lease?: string }[] };
  const [kv] = (await api.call<Response>("kv/range", { key: base64(key) })).kvs;
  return { value: Buffer.from(kv?.value ?? "", "base64"), lease: kv?.lease };
}

/** Runs the dialog's command with the real etcdctl, in a shell that has other endpoints. */
export async function runShownCommand(page: Page) {
  const command = await page.locator("dialog .command code").innerText();
  const env = {
    PATH: `${dirname(binaries.etcd())}:${process.env.PATH}`,
    ETCDCTL_ENDPOINTS: "unix:none",
  };
  execFileSync("bash", ["--norc", "-c", command], { env });
}

/** Downloads the file of the open export dialog. */
export async function downloadExport(page: Page): Promise<string> {
  const download = page.waitForEvent("download");
  await press(page, "Download");
  return readFileSync(await (await download).path(), "utf8");
}

/** Writes `text` to a file, chooses that in the import dialog, and returns its path. */
export async function chooseFile(
  page: Page,
  text: string,
  path = join(temporaryDirectory(), "keys.jsonl"),
) {
  writeFileSync(path, text);
  const picker = page.waitForEvent("filechooser");
  await page.getByLabel("File", { exact: true }).click();
  await (await picker).setFiles(path);
  await settled(page);
  return path;
}
