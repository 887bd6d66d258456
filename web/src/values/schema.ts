// Names the fields of a Kubernetes object with the generated table, which decision 085 describes.
//
// A field that the table lacks, or whose value does not have the table's type, is shown by its
// number.

import { DEPTH_MAX, type Entry, type Item, quote } from "./document.ts";
import { parseJson } from "./json.ts";
import { byNumber, type Fields, fieldsOf, find, textOf, type Wire } from "./protobuf.ts";
import { readableText } from "./text.ts";

export interface Table {
  kinds: Record<string, string>;
  messages: Record<string, string>;
}

interface Scope {
  table: Table;
  /** The number of enclosing messages. */
  depth: number;
}

/** With this table, all fields are shown by number. */
export const NO_TABLE: Table = { kinds: {}, messages: {} };

/** The message for unknown kinds. It has only the metadata. */
const ANY_KIND = "PartialObjectMetadata";
const NULL = { literal: "null" };
const NULL_IF_EMPTY = ["time", "microtime", "json", "[]string"];

export async function loadTable() {
  return (await import("../../../crates/tools/ctl/src/explore/kubernetes/table.json")).default;
}

export function namedFields(table: Table, version: string, kind: string, fields: Fields): Item {
  return {
    map: message({ table, depth: 0 }, table.kinds[`${version} ${kind}`] ?? ANY_KIND, fields, ""),
  };
}

const isEmpty = (value: Wire | undefined) => value instanceof Uint8Array && value.length === 0;

/** Consumes `fields`. `path` has the numbers of the fields through which the message is inlined. */
function message(scope: Scope, name: string, fields: Fields, path: string): Entry[] {
  const decode = ([number, name = "", type = "", rule]: string[]): Entry[] | undefined => {
    const values = fields.get(Number(number));
    if (!values) return rule === "!" ? [[name, NULL]] : [];
    const only = values.length === 1 ? values[0] : undefined;
    if (rule === "?" && (only === 0n || isEmpty(only))) return [];
    const inlined = name === "" && fieldsOf(only);
    if (inlined) return message(scope, type, inlined, `${path}${number}.`);
    const item = field(scope, type, values);
    return item === undefined ? undefined : [[name, item]];
  };
  const named = (scope.table.messages[name] ?? "").split(",").flatMap((row) => {
    const entries = decode(row.split(" "));
    if (entries) fields.delete(parseInt(row));
    return entries ?? [];
  });
  return [...named, ...byNumber(fields, path, scope.depth)];
}

function field(scope: Scope, type: string, values: Wire[]): Item | undefined {
  if (type.startsWith("[]")) {
    const list = values.map((value) => single(scope, type.slice(2), value));
    return list.every((item) => item !== undefined) ? { list } : undefined;
  }
  if (type.startsWith("{}")) {
    const map = values.map((value): Entry | undefined => {
      const entry = wrapper(value, 2);
      const key = textOf(find(entry, 1));
      const item = single(scope, type.slice(2), find(entry, 2) ?? new Uint8Array());
      return key === undefined || item === undefined ? undefined : [key, item];
    });
    return map.every((entry) => entry !== undefined) ? { map } : undefined;
  }
  return values.length === 1 ? single(scope, type, values[0]) : undefined;
}

function single(scope: Scope, type: string, value: Wire | undefined): Item | undefined {
  if (isEmpty(value) && NULL_IF_EMPTY.includes(type)) return NULL;
  switch (type) {
    case "string":
      return textOf(value);
    case "int":
      return typeof value === "bigint" ? { literal: String(value) } : undefined;
    case "bool":
      return typeof value === "bigint" ? { literal: String(value !== 0n) } : undefined;
    case "bytes":
      return value instanceof Uint8Array ? bytes(value) : undefined;
    case "time":
      return time(value)?.replace(/\.\d+/, "");
    case "microtime":
      return time(value);
    case "json":
      return parseJson(textOf(find(wrapper(value, 1), 1)) ?? "");
    case "[]string": {
      const items = wrapper(value, 1)?.get(1);
      return items && field(scope, type, items);
    }
    case "quantity":
      return textOf(find(wrapper(value, 1), 1));
    case "intstr": {
      const choice = wrapper(value, 3);
      return find(choice, 1) ? textOf(find(choice, 3)) : single(scope, "int", find(choice, 2));
    }
  }
  const fields = scope.depth < DEPTH_MAX ? fieldsOf(value) : undefined;
  return fields && { map: message({ ...scope, depth: scope.depth + 1 }, type, fields, "") };
}

/** The fields of a message that stands for one value, unless it has one after the number `last`. */
function wrapper(value: Wire | undefined, last: number): Fields | undefined {
  const fields = fieldsOf(value);
  return fields && [...fields.keys()].every((number) => number <= last) ? fields : undefined;
}

/** Base64, followed by a comment with the text if the bytes are text. */
function bytes(value: Uint8Array): Item {
  const base64 = value.toBase64();
  const text = readableText(value);
  return text ? { literal: `${quote(base64)} # ${quote(text)}` } : base64;
}

function time(value: Wire | undefined): string | undefined {
  const fields = wrapper(value, 2);
  const [seconds, nanoseconds] = [find(fields, 1) ?? 0n, find(fields, 2) ?? 0n];
  if (!fields || typeof seconds !== "bigint" || typeof nanoseconds !== "bigint") return undefined;
  const date = new Date(Number(seconds) * 1000);
  if (Number.isNaN(date.getTime()) || nanoseconds < 0 || nanoseconds >= 1e9) return undefined;
  return date.toISOString().replace(".000", `.${String(nanoseconds / 1000n).padStart(6, "0")}`);
}
