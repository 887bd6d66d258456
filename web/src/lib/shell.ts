// Builds the command line that is equivalent to an action, for bash and zsh.
import { asText, hasInvisible, hexByte, utf8 } from "./bytes.ts";

export type Word = string | Uint8Array;

export interface CommandSpec {
  /** "quorate" for commands that etcdctl does not have. */
  tool?: "etcdctl" | "quorate";
  /** The subcommand and its fixed flags. It is not quoted, so it must not contain stored text. */
  run: string;
  /** Flags with values, such as `{ "--prefix": key }`. Undefined values are left out. */
  flags?: Record<string, Word | undefined>;
  args?: Word[];
  stdin?: Word;
}

const toBytes = (word: Word) => (typeof word === "string" ? utf8(word) : word);

/** The word as text, if it is safe to show and to paste without escape sequences. */
function visibleText(word: Word): string | undefined {
  const text = asText(toBytes(word));
  return text === undefined || hasInvisible(text) ? undefined : text;
}

/** Quotes one argument. No quoting can pass a NUL byte, because it ends an argument. */
export function quote(word: Word): string {
  const text = visibleText(word);
  if (text !== undefined) {
    return /^[\w@%+:,./-][\w@%+:,./=-]*$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
  }
  const escaped = escapeBytes(toBytes(word), "'\\!", (byte) => `\\x${hexByte(byte)}`);
  return `$'${escaped}'`;
}

function escapeBytes(bytes: Uint8Array, special: string, escape: (byte: number) => string) {
  return Array.from(bytes, (byte) => {
    const character = String.fromCharCode(byte);
    if (character === "\n") return "\\n";
    return byte < 0x20 || byte > 0x7e || special.includes(character) ? escape(byte) : character;
  }).join("");
}

/** A command that writes exactly these bytes. */
function printf(input: Word): string {
  if (visibleText(input) !== undefined) return `printf %s ${quote(input)}`;
  const octal = (byte: number) => `\\${byte.toString(8).padStart(3, "0")}`;
  return `printf -- '${escapeBytes(toBytes(input), "'\\%", octal)}'`;
}

/**
 * `prefix` is "etcdctl" with the flags that connect it to the cluster. Returns undefined if an
 * argument contains a NUL byte.
 */
export function commandLine(prefix: string, spec: CommandSpec): string | undefined {
  const flags = Object.entries(spec.flags ?? {}).flatMap(([name, value]) =>
    value === undefined ? [] : [{ name, value: toBytes(value) }],
  );
  const args = (spec.args ?? []).map(toBytes);
  if ([...args, ...flags.map((flag) => flag.value)].some((word) => word.includes(0))) {
    return undefined;
  }
  const looksLikeFlag = args.some((arg) => arg[0] === "-".charCodeAt(0));
  return [
    ...(spec.stdin === undefined ? [] : [printf(spec.stdin), "|"]),
    spec.tool === "quorate" ? prefix.replace(/^etcdctl/, "quorate ctl") : prefix,
    spec.run,
    ...flags.map(({ name, value }) => `${name}=${quote(value)}`),
    ...(looksLikeFlag ? ["--"] : []),
    ...args.map(quote),
  ].join(" ");
}

/** Quotes a key or a value for the input of `etcdctl txn`, which reads Go's string literals. */
export function quoteForTxn(word: Word): string {
  // etcdctl splits the line at spaces and quotes before it decodes the literals.
  return `"${escapeBytes(toBytes(word), "\"'\\ ()", (byte) => `\\x${hexByte(byte)}`)}"`;
}
