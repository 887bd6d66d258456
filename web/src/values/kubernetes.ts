// Decodes the values that Kubernetes' API server stores.
//
// A built-in object is `k8s\0` and a `runtime.Unknown` message: field 1 has the type and field 2 the
// object, as protobuf or as JSON. A custom resource is JSON. `ctl history` has the same decoder in
// Rust, and web/tests/kubernetes/ checks both.

import { child, entries, type Item } from "./document.ts";
import { parseJson } from "./json.ts";
import { fieldsOf, find, textOf } from "./protobuf.ts";
import { namedFields, type Table } from "./schema.ts";

function head(value: Uint8Array, length: number): string {
  return String.fromCharCode(...value.subarray(0, length));
}

/** Recognizes an object in JSON by its type and metadata. */
export function isObject(json: Item | undefined): boolean {
  const hasType = ["apiVersion", "kind"].every((name) => typeof child(json, name) === "string");
  return hasType && child(json, "metadata") !== undefined;
}

export function hasEnvelopePrefix(value: Uint8Array): boolean {
  return head(value, 4) === "k8s\0";
}

/** The object in an envelope, and its text if it is JSON. Undefined if the value is damaged. */
export function unwrapEnvelope(
  value: Uint8Array,
  table: Table,
): { object: Item; wrappedJson?: string } | undefined {
  const envelope = fieldsOf(value.subarray(4));
  const type = fieldsOf(find(envelope, 1));
  const [apiVersion, kind] = [textOf(find(type, 1)), textOf(find(type, 2))];
  if (apiVersion === undefined || kind === undefined) return undefined;
  const withType = (content: Item): Item => {
    const names = Object.entries({ apiVersion, kind });
    const missing = names.filter(([name]) => child(content, name) === undefined);
    return { map: [...missing, ...entries(content)] };
  };
  if (textOf(find(envelope, 4))?.startsWith("application/json")) {
    const wrappedJson = textOf(find(envelope, 2)) ?? "";
    const content = /^\s*\{/.test(wrappedJson) && parseJson(wrappedJson);
    return content ? { object: withType(content), wrappedJson } : undefined;
  }
  const fields = fieldsOf(find(envelope, 2));
  return fields && { object: withType(namedFields(table, apiVersion, kind, fields)) };
}

export function canFold(object: Item | undefined): boolean {
  return child(child(object, "metadata"), "managedFields") !== undefined;
}

/** Replaces the content of `metadata.managedFields` with a comment. */
export function fold(
  item: Item,
  [name, ...rest] = ["metadata", "managedFields"] as string[],
): Item {
  if (name === undefined) return { literal: "# folded" };
  if (child(item, name) === undefined) return item;
  return {
    map: entries(item).map(([key, value]) => [key, key === name ? fold(value, rest) : value]),
  };
}

/** The provider and key of a value that the API server encrypted: `k8s:enc:aescbc:v1:key1:...`. */
export function encryption(value: Uint8Array): { provider: string; key: string } | undefined {
  const start = head(value, 256);
  if (!start.startsWith("k8s:enc:")) return undefined;
  const [, provider = "unknown", key = "unknown"] =
    /^k8s:enc:([\w-]+:v\d+):([ -9;-~]+):/.exec(start) ?? [];
  return { provider, key };
}
