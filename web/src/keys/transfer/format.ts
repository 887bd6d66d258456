// Writes and reads the files of `quorate ctl export`.
//
// Contract: "Export of a prefix" in docs/internals/formats.md.

// The browser's own digests are missing on a member that serves plain HTTP.
import { sha256 } from "@noble/hashes/sha2.js";
import { asText, utf8 } from "../../lib/bytes.ts";
import { plural } from "../../lib/format.ts";
import { type Key, showKey, toKey } from "../key.ts";

const NAME = "quorate-export";
const VERSION = 1;

type Fields = Record<string, unknown>;

export interface ExportFile {
  prefix: Key;
  isStale: boolean;
  rows: Map<Key, { value: Uint8Array; hasLease: boolean }>;
}

/** The number and the checksum of the keys so far. */
export class Summary {
  keys = 0;
  private readonly digest = sha256.create();
  private readonly length = new Uint8Array(8);

  add(key: Uint8Array, value: Uint8Array) {
    this.keys += 1;
    for (const bytes of [key, value]) {
      new DataView(this.length.buffer).setBigUint64(0, BigInt(bytes.length));
      this.digest.update(this.length).update(bytes);
    }
  }

  checksum(): string {
    return this.digest.clone().digest().toHex();
  }

  /** Counts a key, and returns its line. */
  row(key: Uint8Array, value: Uint8Array, lease: bigint): string {
    this.add(key, value);
    const id = lease ? BigInt.asUintN(64, lease).toString(16).padStart(16, "0") : undefined;
    return line({ ...field("key", key), ...field("value", value), lease: id });
  }

  trailer(): string {
    return line({ keys: this.keys, sha256: this.checksum() });
  }
}

export function header(prefix: Uint8Array, revision: number, isStale: boolean): string {
  const mark = isStale && { possibly_stale: true };
  return line({ format: NAME, version: VERSION, ...field("prefix", prefix), revision, ...mark });
}

function field(name: string, bytes: Uint8Array): Fields {
  const text = asText(bytes);
  const isText = text !== undefined && !/[^\P{Cc}\t\n\r]/u.test(text);
  return isText ? { [name]: text } : { [`${name}_base64`]: bytes.toBase64() };
}

function line(fields: Fields): string {
  const escape = (unit: string) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return `${JSON.stringify(fields).replace(/[^ -~]/g, escape)}\n`;
}

/** A browser's decoder takes no encoding from a byte order mark, so the first two bytes name it. */
const ENCODINGS: Record<string, string> = {
  fffe: "utf-16le",
  "7b00": "utf-16le",
  feff: "utf-16be",
  "007b": "utf-16be",
};

function decodeText(bytes: Uint8Array): string {
  try {
    return new TextDecoder(ENCODINGS[bytes.subarray(0, 2).toHex()], { fatal: true }).decode(bytes);
  } catch {
    throw new Error("The file is not text. Choose a file that an export has written.");
  }
}

function parseObject(text: string): Fields | undefined {
  try {
    return text.startsWith("{") ? (JSON.parse(text) as Fields) : undefined;
  } catch {
    return undefined;
  }
}

function bytesOf(fields: Fields, name: string): Uint8Array {
  const [text, encoded] = [fields[name], fields[`${name}_base64`]];
  // Half of a surrogate pair has no encoding in UTF-8.
  if (typeof text === "string" && encoded === undefined && !/\p{Cs}/u.test(text)) return utf8(text);
  if (typeof encoded !== "string" || text !== undefined) {
    throw new Error(`expected one string "${name}" or "${name}_base64"`);
  }
  try {
    return Uint8Array.fromBase64(encoded);
  } catch {
    throw new Error(`"${name}_base64" is not valid base64`);
  }
}

function rejectOthers(fields: Fields, known: string[]) {
  const other = Object.keys(fields).find((name) => !known.includes(name));
  if (other !== undefined) throw new Error(`unknown field ${JSON.stringify(other)}`);
}

function readHeader(fields: Fields | undefined): ExportFile {
  if (fields?.format !== NAME)
    throw new Error(
      "this is not the header of an export; choose a file that an export has written",
    );
  if (fields.version !== VERSION)
    throw new Error('expected "version":1; a later one needs a newer release');
  const prefix = toKey(bytesOf(fields, "prefix"));
  return { prefix, isStale: fields.possibly_stale === true, rows: new Map() };
}

function readRow(fields: Fields, { prefix, rows }: ExportFile, summary: Summary) {
  rejectOthers(fields, ["key", "key_base64", "value", "value_base64", "lease"]);
  const [bytes, value] = [bytesOf(fields, "key"), bytesOf(fields, "value")];
  const key = toKey(bytes);
  if (key === "" || !key.startsWith(prefix)) {
    throw new Error(`"${showKey(key)}" is not a key with the header's prefix ${showKey(prefix)}`);
  }
  if (rows.has(key)) throw new Error(`a second line for the key ${showKey(key)}; remove one`);
  rows.set(key, { value, hasLease: (fields.lease ?? null) !== null });
  summary.add(bytes, value);
}

function checkTrailer(fields: Fields, summary: Summary) {
  rejectOthers(fields, ["keys", "sha256"]);
  if (fields.keys !== summary.keys) {
    throw new Error(
      `the trailer does not match the ${plural(summary.keys, "key")} before it; ` +
        'if you added or removed lines, correct "keys" and remove "sha256"',
    );
  }
  if ("sha256" in fields && fields.sha256 !== summary.checksum()) {
    throw new Error('the checksum does not match the keys; if you edited them, remove "sha256"');
  }
}

/** Checks the entire file. An error names the line and the remedy. */
export function parseExport(bytes: Uint8Array): ExportFile {
  const summary = new Summary();
  let file: ExportFile | undefined;
  let isComplete = false;
  for (const [index, text] of decodeText(bytes).split("\n").entries()) {
    if (/^\s*(#|\/\/|$)/.test(text)) continue;
    const fields = parseObject(text.trim());
    try {
      if (isComplete) throw new Error("text follows the trailer; import one export at a time");
      if (!file) file = readHeader(fields);
      else if (!fields)
        throw new Error("invalid or incomplete JSON; copy or export the file again");
      else if (!("keys" in fields)) readRow(fields, file, summary);
      else {
        checkTrailer(fields, summary);
        isComplete = true;
      }
    } catch (error) {
      throw new Error(`Line ${index + 1}: ${(error as Error).message}.`, { cause: error });
    }
  }
  if (file && isComplete) return file;
  throw new Error("The file ends without its trailer. Copy or export it again.");
}
