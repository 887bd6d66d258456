// Keeps JSON values in the browser's storage, or in memory if the user has blocked the storage.

type Area = "localStorage" | "sessionStorage";

const unsaved = new Map<string, unknown>();

/** Returns undefined if the item is missing or damaged. */
export function readItem(area: Area, name: string): unknown {
  if (unsaved.has(name)) return unsaved.get(name);
  try {
    return JSON.parse(window[area].getItem(name) ?? "");
  } catch {
    return undefined;
  }
}

/** Removes the item if the value is undefined. */
export function writeItem(area: Area, name: string, value: unknown) {
  try {
    if (value === undefined) window[area].removeItem(name);
    else window[area].setItem(name, JSON.stringify(value));
    unsaved.delete(name);
  } catch {
    unsaved.set(name, value);
  }
}
