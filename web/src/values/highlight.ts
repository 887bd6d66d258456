// Splits one line of JSON or YAML into tokens for colouring. The tokens add up to the line.

export type Syntax = "json" | "yaml" | "none";

export interface Token {
  text: string;
  kind?: "name" | "string" | "literal" | "comment";
}

const STRING = String.raw`"[^"\\]*(?:\\.[^"\\]*)*"`;
const LITERAL = String.raw`true|false|null|-?\d[\d.eE+-]*|0x[\da-f]+`;
const JSON_TOKEN = new RegExp(`(${STRING}(?=:))|(${STRING})|(${LITERAL})`, "g");
const YAML_LINE = new RegExp(`^([ -]*)(?:(${STRING}|[\\w./][\\w./ :-]*?)(:(?: +|$)))?(.*)$`, "s");
const YAML_LITERAL = new RegExp(`^(?:${LITERAL})$`);
/** Longer lines are not coloured, which bounds the work of the expressions above. */
const LINE_LENGTH_MAX = 2000;

function jsonTokens(line: string): Token[] {
  const tokens: Token[] = [];
  let at = 0;
  for (const match of line.matchAll(JSON_TOKEN)) {
    const kind = match[1] ? "name" : match[2] ? "string" : "literal";
    tokens.push({ text: line.slice(at, match.index) }, { text: match[0], kind });
    at = match.index + match[0].length;
  }
  return [...tokens, { text: line.slice(at) }];
}

function yamlTokens(line: string): Token[] {
  const [, indent = "", name = "", colon = "", rest = ""] = YAML_LINE.exec(line) ?? [];
  const kind = rest.startsWith("#") ? "comment" : YAML_LITERAL.test(rest) ? "literal" : "string";
  return [{ text: indent }, { text: name, kind: "name" }, { text: colon }, { text: rest, kind }];
}

export function highlight(line: string, syntax: Syntax): Token[] {
  if (syntax === "none" || line.length > LINE_LENGTH_MAX) return [{ text: line }];
  return (syntax === "json" ? jsonTokens(line) : yamlTokens(line)).filter(({ text }) => text);
}
