// A tree of maps, lists and scalars, and its YAML form. JSON and Kubernetes objects decode to it.
//
// A number keeps its digits and a map keeps its order and duplicates, which JavaScript's own
// values would not.

import { ALL_INVISIBLE, escapeCharacter, INVISIBLE } from "./text.ts";

export type Item = string | { literal: string } | { list: Item[] } | { map: Entry[] };
export type Entry = [name: string, item: Item];

/** Decoders do not descend further, which bounds their stack and the indentation. */
export const DEPTH_MAX = 64;

const PLAIN = /^[A-Za-z_/][\w./@+=-]*(?:[: ][\w./@+=-]+)*$/;
/** Words that YAML 1.1 or 1.2 reads as a boolean or null. */
const RESERVED = /^(?:true|false|null|yes|no|on|off|y|n)$/i;

/** Formats a string on one line. */
export function quote(text: string): string {
  if (text.length < 1000 && PLAIN.test(text) && !RESERVED.test(text)) return text;
  return JSON.stringify(text).replace(ALL_INVISIBLE, escapeCharacter);
}

/** Whether a block scalar can hold the text exactly, without indentation or keep indicators. */
function fitsBlock(text: string): boolean {
  return text.includes("\n") && /^\S/.test(text) && /\S\n?$/.test(text) && !INVISIBLE.test(text);
}

/** Appends `item` to `lines`. `head` is the start of its first line, such as `  name:` or `- `. */
function emit(item: Item, head: string, indent: string, lines: string[]): void {
  const isAfterKey = head.endsWith(":");
  const inline = (text: string) => void lines.push(isAfterKey ? `${head} ${text}` : head + text);
  if (typeof item === "string") {
    if (!fitsBlock(item) || head === "") return inline(quote(item));
    inline(item.endsWith("\n") ? "|" : "|-");
    for (const line of item.replace(/\n$/, "").split("\n")) lines.push(line && indent + line);
    return;
  }
  if ("literal" in item) return inline(item.literal);
  const children: Entry[] =
    "list" in item
      ? item.list.map((child) => ["- ", child])
      : item.map.map(([key, child]) => [`${quote(key)}:`, child]);
  if (children.length === 0) return inline("list" in item ? "[]" : "{}");
  if (isAfterKey) lines.push(head);
  children.forEach(([label, child], index) => {
    emit(child, (index === 0 && !isAfterKey ? head : indent) + label, `${indent}  `, lines);
  });
}

export function toYaml(item: Item): string {
  const lines: string[] = [];
  emit(item, "", "", lines);
  return lines.join("\n");
}

/** The entry `name` of a map. */
export function child(item: Item | undefined, name: string): Item | undefined {
  return entries(item).find(([key]) => key === name)?.[1];
}

export function entries(item: Item | undefined): Entry[] {
  return typeof item === "object" && "map" in item ? item.map : [];
}
