// Tests that the style sheet of one page cannot change another page.
import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { test } from "node:test";

const SOURCES = new URL("..", import.meta.url);

test("every rule outside ui/ and app/ is nested in the selector of its page", () => {
  const sheets = readdirSync(SOURCES, { recursive: true, encoding: "utf8" }).filter(
    (path) => path.endsWith(".css") && !/^(ui|app)\//.test(path),
  );
  assert.ok(sheets.length > 0);
  for (const path of sheets) {
    const page = path.replace(/^values\//, "keys/").split("/")[0];
    const text = readFileSync(new URL(path, SOURCES), "utf8").replace(/\/\*.*?\*\//gs, "");
    // Prettier indents everything that is nested.
    const outermost = text.split("\n").filter((line) => /^\S/.test(line));
    assert.deepEqual(outermost, [`:where([data-page="${page}"]) {`, "}"], path);
  }
});
