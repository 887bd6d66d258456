// Every control can be reached in small windows, with large text, and by the keyboard.
import assert from "node:assert/strict";
import type { Page } from "playwright-core";
import { ask, picture } from "./harness/dialogs.ts";
import { VIEWS, browserTest, go, shared, show, waitForText } from "./harness/index.ts";
import { append, press } from "./harness/keys.ts";

const WINDOWS = [
  { width: 360, height: 740, hasLargeText: false },
  { width: 360, height: 740, hasLargeText: true },
  { width: 1280, height: 800, hasLargeText: false },
  { width: 1280, height: 800, hasLargeText: true },
];

/** Like a browser's minimum font size, this enlarges the text and nothing else. */
function enlargeText() {
  const sheet = new CSSStyleSheet();
  sheet.replaceSync("* { font-size: 20px !important }");
  document.adoptedStyleSheets = [sheet];
}

/** Runs in the page. Returns what is covered, cut off, or closed to the keyboard. */
function findProblems(): string[] {
  const scope = document.querySelector("dialog[open]") ?? document;
  const all = (selector: string) =>
    [...scope.querySelectorAll<HTMLElement>(selector)].filter((it) => it.checkVisibility());
  const isOnTop = (element: HTMLElement) =>
    [...element.getClientRects()].some(({ left, right, top, bottom }) => {
      // A long link may be cut off at its end.
      const x = left + Math.min(8, (right - left) / 2);
      return element.contains(document.elementFromPoint(x, (top + bottom) / 2));
    });
  const describe = (problem: string) => (it: HTMLElement) =>
    `${problem}: ${it.outerHTML.slice(0, 120)}`;
  const outOfView = all("dialog > .row button").filter((button) => !isOnTop(button));
  // The treemap has a table beside it, and the skip link appears with its focus.
  const controls = all(":is(a, button, input, select, summary):not(:disabled)").filter(
    (it) => !it.matches(".treemap *, .skip-link"),
  );
  // A long list has the same controls in each row.
  const sample =
    controls.length > 60 ? [...controls.slice(0, 45), ...controls.slice(-15)] : controls;
  const covered = sample.filter((control) => {
    control.scrollIntoView({ block: "center", inline: "start" });
    return !isOnTop(control);
  });
  const overflowing = all("th, td:not(.truncate), button, dialog, dialog > .stack, main").filter(
    (it) => it.scrollWidth > it.clientWidth + 1,
  );
  for (const element of all("*")) element.scrollTo(0, 0);
  return [
    ...outOfView.map(describe("out of view")),
    ...covered.map(describe("covered")),
    ...overflowing.map(describe("overflows")),
    ...controls.filter(({ tabIndex }) => tabIndex < 0).map(describe("no focus")),
  ];
}

for (const { hasLargeText, ...viewport } of WINDOWS) {
  const label = `${viewport.width}${hasLargeText ? "-large" : ""}`;
  browserTest(`every control can be reached in the window ${label}`, async ({ open }) => {
    const { cluster, site } = await shared.quorate();
    const page: Page = await open(site, "#/overview", { viewport });
    if (hasLargeText) await page.evaluate(enlargeText);
    const problems: string[] = [];
    const check = async (name: string) => {
      await picture(page, `layout-${label}-${name}`);
      problems.push(...(await page.evaluate(findProblems)).map((text) => `${name}, ${text}`));
    };
    // The badge of a deleted key takes room from its name.
    await cluster.api.put(`/t/layout-deleted/${label}`, "x".repeat(100_000));
    await cluster.api.delete(`/t/layout-deleted/${label}`);
    for (const view of VIEWS) {
      await show(page, view, cluster.api);
      await check(view.name);
    }
    await go(page, "#/access?user=alice");
    await check("user");
    await ask(page, "New user…");
    await check("new-user");
    await press(page, "Cancel");

    const key = `/t/layout/${label}`;
    const lines = (word: string) => `${word}\n`.repeat(40);
    await cluster.api.put(key, lines("old"));
    await go(page, "#/keys?prefix=/t/layout/&tab=history");
    await page.getByRole("button", { name: "Undo" }).first().click();
    await waitForText(page, ["to delete"]);
    await check("undo");
    await press(page, "Cancel", "New key");
    await check("new-key");
    await press(page, "Cancel");
    await go(page, `#/keys?key=${key}`);
    await press(page, "Edit");
    await append(page, "mine");
    await cluster.api.put(key, lines("theirs"));
    await press(page, "Review", "Save");
    await check("conflict");
    assert.deepEqual(problems, []);
  });
}

browserTest("a key is created and deleted by the keyboard alone", async ({ open }) => {
  const { cluster, site } = await shared.quorate();
  const page = await open(site, "#/keys?prefix=/t/keyboard/");
  const focused = () => page.evaluate(() => document.activeElement?.textContent);
  const activate = async (name: string) => {
    await page.getByRole("button", { name, exact: true }).last().waitFor();
    for (let presses = 0; (await focused()) !== name; presses++) {
      assert.ok(presses < 60, `Tab does not reach ${name}`);
      await page.keyboard.press("Tab");
    }
    await page.keyboard.press("Enter");
  };
  await activate("New key");
  await page.getByRole("textbox", { name: "Value" }).waitFor();
  await page.keyboard.press("End");
  await page.keyboard.type("a");
  for (const name of ["Review", "Save"]) await activate(name);
  await waitForText(page, ["Version 1"]);
  assert.equal(await cluster.api.get("/t/keyboard/a"), "");
  await activate("Delete");
  await waitForText(page, ["Delete key"]);
  await activate("Delete");
  await waitForText(page, ["This key does not exist"]);
});
