// Decodes the values that Kubernetes' API server stores.
//
// A built-in object is `k8s\0` and a `runtime.Unknown` message: field 1 has the type and field 2 the
// object. All kinds share the layout of the metadata. The other fields are shown by number.

import { child, entries, type Item } from "./document.ts";
import { byNumber, type Field, guessValue, readFields } from "./protobuf.ts";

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
    if (all(number).length > 0) map.push([name, { list: all(number).map(guess) }]);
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

/** Undefined unless the value is a well-formed built-in object. */
export function decodeBuiltIn(value: Uint8Array): KubernetesObject | undefined {
  if (head(value, 4) !== "k8s\0") return undefined;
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
