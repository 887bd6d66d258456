// Finds syntax errors in an edited value. This module is loaded on first use.

import { parseAllDocuments } from "yaml";

import type { Syntax } from "../values/highlight.ts";
import { jsonError } from "../values/json.ts";

/** Parsing more YAML than this would block the page noticeably. */
const YAML_LENGTH_MAX = 256 * 1024;

export function syntaxError(text: string, syntax: Syntax): string | undefined {
  if (syntax === "json") return jsonError(text);
  if (syntax === "none" || text.length > YAML_LENGTH_MAX) return undefined;
  const [error] = parseAllDocuments(text).flatMap((document) => document.errors);
  return error?.message.split("\n")[0]?.replace(/:$/, "");
}
