// Detects the format of a value, and renders the value in each format that suits it.

import { type Item, toYaml } from "./document.ts";
import { formatHex } from "./hex.ts";
import { indentJson, parseJson } from "./json.ts";
import { encryption, fold, hasEnvelopePrefix, isObject, unwrapEnvelope } from "./kubernetes.ts";
import { NO_TABLE } from "./schema.ts";
import { readableText } from "./text.ts";

export type Format = "kubernetes" | "json" | "yaml" | "text" | "hex";

export const FORMAT_NAMES: Record<Format, string> = {
  kubernetes: "Kubernetes",
  json: "JSON",
  yaml: "YAML",
  text: "Text",
  hex: "Hex",
};

export interface Decoded {
  value: Uint8Array;
  /** The formats that can show the value, the best first. */
  formats: [Format, ...Format[]];
  text?: string | undefined;
  /** The JSON inside a Kubernetes envelope. It is not `text`, which is the whole value. */
  wrappedJson?: string;
  /** The value begins like a Kubernetes object, but cannot be decoded as one. */
  isMalformedObject?: boolean;
  object?: Item | undefined;
  encryption?: { provider: string; key: string } | undefined;
}

/** Almost any text is valid YAML, so this looks for a mapping or a list in the first lines. */
function looksLikeYaml(text: string): boolean {
  const lines = text.slice(0, 2000).split("\n");
  const content = lines.filter((line) => !/^\s*(?:#|---|$)/.test(line));
  const isEntry = (line: string) => /^\s*(?:- |["']?[\w./-]+["']?:(?:\s|$))/.test(line);
  return isEntry(content[0] ?? "") && content.filter(isEntry).length >= 2;
}

export function decode(value: Uint8Array, table = NO_TABLE): Decoded {
  const encrypted = encryption(value);
  if (encrypted) return { value, formats: ["hex"], encryption: encrypted };
  if (hasEnvelopePrefix(value)) {
    const content = unwrapEnvelope(value, table);
    if (!content) return { value, formats: ["hex"], isMalformedObject: true };
    const json: Format[] = content.wrappedJson ? ["json"] : [];
    return { value, formats: ["kubernetes", ...json, "hex"], ...content };
  }
  const text = readableText(value);
  if (text === undefined) return { value, formats: ["hex"] };
  const json = /^\s*[{[]/.test(text) ? parseJson(text) : undefined;
  const object = isObject(json) && json;
  if (object) return { value, text, object, formats: ["kubernetes", "json", "text", "hex"] };
  if (json) return { value, text, formats: ["json", "yaml", "text", "hex"] };
  return { value, text, formats: looksLikeYaml(text) ? ["yaml", "text", "hex"] : ["text", "hex"] };
}

/** Whether the value is an object of Kubernetes, even an encrypted or a damaged one. */
export function belongsToKubernetes(value: Uint8Array): boolean {
  const decoded = decode(value);
  return Boolean(decoded.object ?? decoded.encryption ?? decoded.isMalformedObject);
}

/** The value as text in `format`, which is one of `decoded.formats`. */
export function render(decoded: Decoded, format: Format, isFolded = false): string {
  const { value, text, object, wrappedJson } = decoded;
  if (format === "kubernetes" && object) return toYaml(isFolded ? fold(object) : object);
  if (format === "json" && wrappedJson) return indentJson(wrappedJson) ?? wrappedJson;
  if (format === "hex" || text === undefined) return formatHex(value);
  if (format === "json") return indentJson(text) ?? text;
  const json = format === "yaml" && decoded.formats.includes("json") && parseJson(text);
  return json ? toYaml(json) : text;
}
