// Measures the first visit of a member's console.

import { type Site, blankTab, settled } from "./browser.ts";

export interface FirstVisit {
  /** The bytes of all responses on the wire, with their headers. */
  bytes: number;
  /** The time from the start of the navigation until the overview shows its members. */
  usableMs: number;
}

// The page notes the time itself, because a test would only notice it by polling.
const NOTE_TIME = `
  new MutationObserver((_, observer) => {
    if (!document.querySelector('main')?.textContent.includes('member-1')) return;
    observer.disconnect();
    requestAnimationFrame(() => performance.mark('usable'));
  }).observe(document, { childList: true, subtree: true });`;

/** Loads the first page into an empty cache, after the new window has been open for `idleMs`. */
export async function firstVisit(site: Site, idleMs = 0): Promise<FirstVisit> {
  const { page, close } = await blankTab(site);
  await page.addInitScript(NOTE_TIME);
  await page.waitForTimeout(idleMs);
  await page.goto(site.base);
  await page.getByText("member-1").first().waitFor();
  await settled(page);
  const result = await page.evaluate(() => {
    const entries = ["navigation", "resource"].flatMap(
      (type) => performance.getEntriesByType(type) as PerformanceResourceTiming[],
    );
    return {
      bytes: entries.reduce((sum, entry) => sum + entry.transferSize, 0),
      usableMs: performance.getEntriesByName("usable")[0]?.startTime ?? NaN,
    };
  });
  await close();
  return result;
}
