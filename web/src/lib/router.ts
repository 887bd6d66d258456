// Routes by the URL's fragment, such as `#/keys?key=/a`. A page keeps its state in the parameters,
// so that links, reloads and the back button work.
import { parseBytes, showBytes } from "./bytes.ts";
import { createStore, useStore } from "./store.ts";

export type PageName = "overview" | "keys" | "live" | "leases" | "access" | "maintenance";

/** Undefined, false and empty values are left out of the URL. */
export type Params = Record<string, string | number | boolean | Uint8Array | undefined>;

export interface Route {
  page: string;
  params: Record<string, string>;
  /** A parameter that was given as bytes. It is empty if it is absent. */
  bytes: (name: string) => Uint8Array;
}

export function parseRoute(fragment: string): Route {
  const [, page = "", query = ""] = /^#?\/?([^?]*)\??(.*)$/s.exec(fragment) ?? [];
  const params = Object.fromEntries(new URLSearchParams(query));
  return { page: page || "overview", params, bytes: (name) => parseBytes(params[name] ?? "") };
}

function fragmentOf(page: string, params: Params): string {
  const query = Object.entries(params).flatMap(([name, value]) => {
    if (value === undefined || value === false) return [];
    const text = value instanceof Uint8Array ? showBytes(value) : String(value);
    return text ? [`${name}=${encodeURIComponent(text).replaceAll("%2F", "/")}`] : [];
  });
  return `#/${page}${query.length ? "?" : ""}${query.join("&")}`;
}

export function href(page: PageName, params: Params = {}): string {
  return fragmentOf(page, params);
}

const current = createStore({ route: parseRoute("") });

export function startRouter() {
  addEventListener("hashchange", readLocation);
  readLocation();
}

function readLocation() {
  current.update({ route: parseRoute(location.hash) });
}

export function useRoute(): Route {
  return useStore(current).route;
}

/** A link to the current page with some parameters changed. */
export function hrefWith(changes: Params): string {
  const { page, params } = current.get().route;
  return fragmentOf(page, { ...params, ...changes });
}

/** With `replace`, the back button skips the current state. Use that while the user types. */
export function navigate(target: string, { replace = false } = {}) {
  if (replace || target === location.hash) history.replaceState(null, "", target);
  else history.pushState(null, "", target);
  readLocation();
}

export function setParams(changes: Params, options?: { replace?: boolean }) {
  navigate(hrefWith(changes), options);
}
