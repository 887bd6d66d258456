// Indents and parses JSON token by token, so that numbers, escapes and duplicate keys are kept.

import { DEPTH_MAX, type Item } from "./document.ts";

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s{}[\],:"]+/g;

/** Why the text is not JSON, or undefined if it is. A byte order mark is allowed. */
export function jsonError(text: string): string | undefined {
  try {
    JSON.parse(text.replace(/^\ufeff/, ""));
    return undefined;
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
}

/** The tokens of valid JSON that is nested no deeper than the limit. */
function tokenize(text: string): string[] | undefined {
  if (jsonError(text) !== undefined) return undefined;
  const tokens = text.match(TOKEN) ?? [];
  let depth = 0;
  for (const token of tokens) {
    if (token === "{" || token === "[") depth += 1;
    if (token === "}" || token === "]") depth -= 1;
    if (depth > DEPTH_MAX) return undefined;
  }
  return tokens;
}

/** Changes only the white space between tokens. Undefined if the text is not JSON. */
export function indentJson(text: string): string | undefined {
  const tokens = tokenize(text);
  let depth = 0;
  const newline = () => `\n${"  ".repeat(depth)}`;
  const parts = tokens?.map((token, index) => {
    if (token === "{" || token === "[") {
      depth += 1;
      return "}]".includes(tokens[index + 1] ?? "") ? token : token + newline();
    }
    if (token === "}" || token === "]") {
      depth -= 1;
      return "{[".includes(tokens[index - 1] ?? "") ? token : newline() + token;
    }
    return token === "," ? `,${newline()}` : token === ":" ? ": " : token;
  });
  return parts?.join("");
}

export function parseJson(text: string): Item | undefined {
  const tokens = tokenize(text)?.filter((token) => token !== "," && token !== ":");
  if (tokens === undefined) return undefined;
  let at = 0;
  const read = (): Item => {
    const token = tokens[at++] ?? "";
    if (token === "[") {
      const list: Item[] = [];
      while (tokens[at] !== "]") list.push(read());
      at += 1;
      return { list };
    }
    if (token === "{") {
      const map: [string, Item][] = [];
      while (tokens[at] !== "}") map.push([read() as string, read()]);
      at += 1;
      return { map };
    }
    return token.startsWith('"') ? (JSON.parse(token) as string) : { literal: token };
  };
  return read();
}
