// Builds the command line that is equivalent to an action, for bash and zsh.
import { asText, hasInvisible, hexByte, utf8 } from "./bytes.ts";

export type Word = string | Uint8Array;

export interface CommandSpec {
  /** "quorate" for commands that etcdctl does not have. */
  tool?: "etcdctl" | "quorate";
  /** The subcommand and its fixed flags. It is not quoted, so it must not contain stored text. */
  run: string;
  /** The one member that must get the command, instead of the usual endpoints. */
  endpoint?: string;
  /** The value for --command-timeout. */
  timeout?: string;
  /** Flags with values, such as `{ "--prefix": key }`. Undefined values are left out. */
  flags?: Record<string, Word | undefined>;
  args?: Word[];
  /** The lines of a here-document. Stored text in them must be escaped, so that none is "END". */
  input?: string[];
  /** Whether the shell expands variables in `input`. */
  expands?: boolean;
  /** The shell variable that receives the output. */
  capture?: string;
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
  return `$'${Array.from(toBytes(word), escapeByte).join("")}'`;
}

function escapeByte(byte: number): string {
  const character = String.fromCharCode(byte);
  if (character === "\n") return "\\n";
  return /[^ -~]|['\\!]/.test(character) ? `\\x${hexByte(byte)}` : character;
}

/** A command in two parts, so that a page can show the second one more prominently. */
export interface CommandParts {
  /** What precedes the tool: mostly the variables that connect it. Empty, or ends in a space. */
  connection: string;
  action: string;
}

/** A flag and its quoted value. Only --insecure-skip-tls-verify has none. */
const FLAG =
  / --([a-z-]+)(?:(?:=|(?<!skip-tls-verify) )((?:\$'(?:\\.|[^'\\])*'|'[^']*'|\\.|\S)+))?/g;

/**
 * Turns connection flags into assignments. The tools reject a flag whose variable is set in the
 * shell, but an assignment overrides that variable for one command.
 */
function assignments(prefix: string, spec: CommandSpec): string {
  const values = new Map<string, string>();
  for (const [, name = "", value = "true"] of prefix.matchAll(FLAG)) values.set(name, value);
  if (spec.endpoint) values.set("endpoints", quote(spec.endpoint));
  if (spec.timeout) values.set("command-timeout", quote(spec.timeout));
  // Without a password, the tool would take the first line of the input for it, or its prompt
  // would be captured.
  if ((spec.input ?? spec.capture) !== undefined && values.has("user")) {
    values.set("password", '"${ETCDCTL_PASSWORD:-${PASSWORD:?}}"');
  }
  const variable = (flag: string) => `ETCDCTL_${flag.toUpperCase().replaceAll("-", "_")}`;
  return Array.from(values, ([flag, value]) => `${variable(flag)}=${value} `).join("");
}

export function commandLine(prefix: string, spec: CommandSpec): string | undefined {
  const parts = commandParts(prefix, spec);
  return parts && parts.connection + parts.action;
}

/**
 * `prefix` is "etcdctl" with the flags that connect it to the cluster. Returns undefined if an
 * argument contains a NUL byte.
 */
export function commandParts(prefix: string, spec: CommandSpec): CommandParts | undefined {
  const flags = Object.entries(spec.flags ?? {}).flatMap(([name, value]) =>
    value === undefined ? [] : [{ name, value: toBytes(value) }],
  );
  const args = (spec.args ?? []).map(toBytes);
  if ([...args, ...flags.map((flag) => flag.value)].some((word) => word.includes(0))) {
    return undefined;
  }
  const looksLikeFlag = args.some((arg) => arg[0] === "-".charCodeAt(0));
  const line = [
    spec.tool === "quorate" ? "quorate ctl" : "etcdctl",
    spec.run,
    ...flags.map(({ name, value }) => `${name}=${quote(value)}`),
    ...(looksLikeFlag ? ["--"] : []),
    ...args.map(quote),
  ].join(" ");
  const connection = assignments(prefix, spec);
  if (spec.capture) return { connection: `${spec.capture}=$(${connection}`, action: `${line})` };
  const delimiter = spec.expands ? "END" : "'END'";
  const action = spec.input ? [`${line} <<${delimiter}`, ...spec.input, "END"].join("\n") : line;
  return { connection, action };
}
