// Keys and prefixes as byte strings.

import { parseBytes, showBytes } from "../lib/bytes.ts";

/**
 * One character for each byte. Unlike an array of bytes, such a string can be a key of a map, and
 * `<` compares it in the server's order. It is never shown as it is.
 */
export type Key = string;

export function toKey(bytes: Uint8Array): Key {
  let key = "";
  for (const byte of bytes) key += String.fromCharCode(byte);
  return key;
}

export function keyBytes(key: Key): Uint8Array {
  return Uint8Array.from(key, (character) => character.charCodeAt(0));
}

export function showKey(key: Key): string {
  return showBytes(keyBytes(key));
}

/** Reads what a user typed, with the escape sequences of `showKey`. */
export function parseKey(text: string): Key {
  return toKey(parseBytes(text));
}

/** The directories that contain `key`, outermost first. It is among them if it is a directory. */
export function ancestors(key: Key, separator: Key): Key[] {
  const directories: Key[] = [];
  for (let at = key.indexOf(separator); at >= 0; at = key.indexOf(separator, at)) {
    at += separator.length;
    directories.push(key.slice(0, at));
  }
  return directories;
}
