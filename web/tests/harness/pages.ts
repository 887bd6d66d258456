// The views of the console, for the tests and the screenshots that cover all of them.

import assert from "node:assert/strict";

import type { Page } from "playwright-core";

import type { Api } from "./api.ts";
import { go, settled } from "./browser.ts";
import { passwordOf } from "./cluster.ts";
import { eventually } from "./process.ts";

export interface View {
  name: string;
  route: string;
  /** Text that the view shows for the seeded data, also to the restricted user alice. */
  shows: string[];
  /** Text that the view shows only to users who may read everything. */
  privileged?: string[];
  /** Whether the view shows only what happens while it is open. */
  isLive?: boolean;
}

export const VIEWS: View[] = [
  { name: "overview", route: "#/overview", shows: ["member-1"] },
  { name: "keys", route: "#/keys?prefix=/", shows: ["config/"], privileged: ["registry/"] },
  { name: "value", route: "#/keys?key=/config/checkout/settings", shows: ["timeout_ms", "4000"] },
  {
    name: "history",
    route: "#/keys?key=/config/checkout/settings&tab=history",
    shows: ["2500", "4000"],
  },
  { name: "search", route: "#/keys?view=search&q=gateway/b", shows: ["/config/gateway/banner"] },
  {
    name: "space",
    route: "#/keys?view=space&prefix=/",
    shows: ["config/"],
    privileged: ["registry/"],
  },
  { name: "top", route: "#/live?view=top", shows: ["/config/heartbeat/"], isLive: true },
  { name: "live", route: "#/live?prefix=/config/", shows: ["heartbeat"], isLive: true },
  { name: "leases", route: "#/leases", shows: ["/services/catalog/"], privileged: ["/health/"] },
  {
    name: "locks",
    route: "#/leases?tab=locks",
    shows: ["/locks/migration", "Holder"],
    privileged: ["scheduler-b"],
  },
  {
    name: "users",
    route: "#/access?as=alice&op=put&key=/flags/reviews",
    shows: ["developer", "alice may not put"],
    privileged: ["apiserver"],
  },
  {
    name: "roles",
    route: "#/access?tab=roles&role=developer",
    shows: ["prefix /config/"],
    privileged: ["kubernetes"],
  },
  { name: "maintenance", route: "#/maintenance", shows: ["Snapshot", "member-1"] },
];

/** The text of the page's content, including that in shadow roots, with single spaces. */
export function contentText(page: Page): Promise<string> {
  return page.evaluate(() => {
    const main = document.querySelector("main");
    if (!main) throw new Error("the page has no content");
    const shadows = [...main.querySelectorAll("*")].map((host) => host.shadowRoot?.textContent);
    return [main.innerText, ...shadows].join(" ").replace(/\s+/g, " ");
  });
}

/** Waits until the page's content has all the texts. `poke` runs before each attempt. */
export function waitForText(page: Page, texts: string[], poke?: () => Promise<void>) {
  return eventually(async () => {
    await poke?.();
    const content = await contentText(page);
    for (const text of texts) assert.ok(content.includes(text), `${page.url()} lacks ${text}`);
  });
}

/** Opens a view and checks its content. `api` makes the traffic that a live view shows. */
export async function show(page: Page, view: View, api: Api, isRestricted = false) {
  await go(page, view.route);
  const { shows, privileged = [], isLive } = view;
  const poke = isLive ? () => api.put("/config/heartbeat/last", "alive") : undefined;
  await waitForText(page, isRestricted ? shows : [...shows, ...privileged], poke);
  await settled(page);
  if (!isRestricted) return;
  const content = await contentText(page);
  for (const text of privileged) assert.ok(!content.includes(text), `${view.name} shows ${text}`);
}

export async function logIn(page: Page, user: string, password = passwordOf(user)) {
  const gate = page.locator(".gate");
  await gate.getByLabel("Password").fill(password);
  await gate.getByLabel("User", { exact: true }).fill(user);
  await gate.getByRole("button", { name: "Log in" }).click();
  await gate.waitFor({ state: "detached" });
  await settled(page);
}
