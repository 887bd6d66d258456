// Decodes the values that Kubernetes' API server stores.
//
// A built-in object is `k8s\0` and a `runtime.Unknown` message: field 1 has the type and field 2 the
// object, as protobuf or as JSON. All kinds share the layout of the metadata. The other protobuf
// fields are shown by number.

import { child, entries, type Item } from "./document.ts";
import { parseJson } from "./json.ts";
import { byNumber, type Field, guessValue, readFields } from "./protobuf.ts";
import { readableText } from "./text.ts";

export interface KubernetesObject {
  apiVersion: string;
  kind: string;
  name: string;
  namespace: string;
  created: string;
  labels: [string, string][];
  document: Item;
}

const METADATA_STRINGS: [number, string][] = [
  [1, "name"],
  [2, "generateName"],
  [3, "namespace"],
  [4, "selfLink"],
  [5, "uid"],
  [6, "resourceVersion"],
  [7, "generation"],
];
const METADATA_TIMES: [number, string][] = [
  [8, "creationTimestamp"],
  [9, "deletionTimestamp"],
];
const METADATA_MAPS: [number, string][] = [
  [11, "labels"],
  [12, "annotations"],
];
const METADATA_LISTS: [number, string][] = [
  [13, "ownerReferences"],
  [14, "finalizers"],
  [17, "managedFields"],
];
const METADATA = [...METADATA_STRINGS, ...METADATA_TIMES, ...METADATA_MAPS, ...METADATA_LISTS];

const OWNER_STRINGS: [number, string][] = [
  [5, "apiVersion"],
  [1, "kind"],
  [3, "name"],
  [4, "uid"],
];
const OWNER_FLAGS: [number, string][] = [
  [6, "controller"],
  [7, "blockOwnerDeletion"],
];
const OWNER = [...OWNER_STRINGS, ...OWNER_FLAGS];

function head(value: Uint8Array, length: number): string {
  return String.fromCharCode(...value.subarray(0, length));
}

function find(fields: Field[] | undefined, number: number): Field["value"] | undefined {
  return fields?.find((field) => field.number === number)?.value;
}

function message(value: Field["value"] | undefined): Field[] | undefined {
  return value instanceof Uint8Array ? readFields(value) : undefined;
}

function text(item: Item | undefined): string {
  return typeof item === "string" ? item : "";
}

function guess(value: Field["value"] | undefined): Item {
  return value === undefined ? "" : guessValue(value, 0);
}

function time(value: Field["value"]): Item {
  const seconds = find(message(value), 1);
  const date = new Date(typeof seconds === "bigint" ? Number(seconds) * 1000 : NaN);
  return Number.isNaN(date.getTime()) ? guess(value) : date.toISOString().replace(".000", "");
}

function ownerReference(value: Field["value"]): Item {
  const fields = message(value);
  if (fields === undefined) return guess(value);
  const map: [string, Item][] = [];
  for (const [number, name] of OWNER_STRINGS) {
    const item = guess(find(fields, number));
    if (item !== "") map.push([name, item]);
  }
  for (const [number, name] of OWNER_FLAGS) {
    const flag = find(fields, number);
    if (flag === undefined) continue;
    map.push([name, typeof flag === "bigint" ? { literal: String(flag !== 0n) } : guess(flag)]);
  }
  const others = fields.filter((field) => !OWNER.some(([number]) => number === field.number));
  return { map: [...map, ...byNumber(others, 0)] };
}

function decodeMetadata(fields: Field[]): Item {
  const all = (number: number) => fields.filter((f) => f.number === number).map((f) => f.value);
  const pair = (value: Field["value"]): [string, Item] => {
    const entry = message(value);
    return [text(guess(find(entry, 1))), guess(find(entry, 2))];
  };
  const map: [string, Item][] = [];
  for (const [number, name] of METADATA_STRINGS) {
    for (const value of all(number)) map.push([name, guess(value)]);
  }
  for (const [number, name] of METADATA_TIMES) {
    for (const value of all(number)) map.push([name, time(value)]);
  }
  for (const [number, name] of METADATA_MAPS) {
    if (all(number).length > 0) map.push([name, { map: all(number).map(pair) }]);
  }
  for (const [number, name] of METADATA_LISTS) {
    const list = all(number).map(name === "ownerReferences" ? ownerReference : guess);
    if (list.length > 0) map.push([name, { list }]);
  }
  const others = fields.filter((field) => !METADATA.some(([number]) => number === field.number));
  // The API server writes unset strings as empty ones.
  return { map: [...map.filter(([, item]) => item !== ""), ...byNumber(others, 0)] };
}

/** Recognizes an object by its type and metadata. Custom resources are stored as JSON. */
export function describeObject(document: Item | undefined): KubernetesObject | undefined {
  const apiVersion = text(child(document, "apiVersion"));
  const kind = text(child(document, "kind"));
  const metadata = child(document, "metadata");
  if (document === undefined || !apiVersion || !kind || metadata === undefined) return undefined;
  return {
    apiVersion,
    kind,
    name: text(child(metadata, "name")),
    namespace: text(child(metadata, "namespace")),
    created: text(child(metadata, "creationTimestamp")),
    labels: entries(child(metadata, "labels")).map(([name, value]) => [name, text(value)]),
    document,
  };
}

export function hasEnvelopePrefix(value: Uint8Array): boolean {
  return head(value, 4) === "k8s\0";
}

/** The object in an envelope whose content type is JSON. The JSON need not repeat the type. */
export function decodeWrappedJson(
  value: Uint8Array,
): { object: KubernetesObject; text: string } | undefined {
  if (!hasEnvelopePrefix(value)) return undefined;
  const envelope = readFields(value.subarray(4));
  const raw = find(envelope, 2);
  const isJson = text(guess(find(envelope, 4))).startsWith("application/json");
  const json = isJson && raw instanceof Uint8Array ? readableText(raw) : undefined;
  if (json === undefined || !/^\s*\{/.test(json)) return undefined;
  const content = parseJson(json);
  if (content === undefined) return undefined;
  const type = message(find(envelope, 1));
  const defaults: [string, Item][] = [
    ["apiVersion", guess(find(type, 1))],
    ["kind", guess(find(type, 2))],
    ["metadata", { map: [] }],
  ];
  const missing = defaults.filter(([name]) => child(content, name) === undefined);
  const object = describeObject({ map: [...missing, ...entries(content)] });
  return object && { object, text: json };
}

/** Undefined unless the value is a well-formed built-in object in protobuf. */
export function decodeBuiltIn(value: Uint8Array): KubernetesObject | undefined {
  if (!hasEnvelopePrefix(value)) return undefined;
  const envelope = readFields(value.subarray(4));
  const type = message(find(envelope, 1));
  const object = message(find(envelope, 2));
  const metadata = message(find(object, 1));
  if (object === undefined || metadata === undefined) return undefined;
  const rest = object.filter((field) => field.number !== 1);
  return describeObject({
    map: [
      ["apiVersion", guess(find(type, 1))],
      ["kind", guess(find(type, 2))],
      ["metadata", decodeMetadata(metadata)],
      ...byNumber(rest, 0),
    ],
  });
}

/** The provider and key of a value that the API server encrypted: `k8s:enc:aescbc:v1:key1:...`. */
export function encryption(value: Uint8Array): { provider: string; key: string } | undefined {
  const start = head(value, 256);
  if (!start.startsWith("k8s:enc:")) return undefined;
  const [, provider = "unknown", key = "unknown"] =
    /^k8s:enc:([\w-]+:v\d+):([ -9;-~]+):/.exec(start) ?? [];
  return { provider, key };
}
