// Tests that a page's state survives in its URL.
import assert from "node:assert/strict";
import { test } from "node:test";
import { oddByteStrings } from "./odd-bytes.ts";
import { href, parseRoute } from "./router.ts";

test("any key survives a round trip through a URL", () => {
  for (const key of oddByteStrings(2000)) {
    const { hash } = new URL(href("keys", { key }), "http://127.0.0.1/");
    assert.deepEqual(parseRoute(hash).bytes("key"), key);
  }
});

test("a link is readable and has no empty parameters", () => {
  const params = { prefix: "/a/b", filter: "", all: false, none: undefined, revision: 0 };
  assert.equal(href("live", params), "#/live?prefix=/a/b&revision=0");
});

test("an empty or malformed fragment is a route too", () => {
  assert.equal(parseRoute("").page, "overview");
  assert.deepEqual(parseRoute("#/keys?key=100%&a?b").params, { key: "100%", "a?b": "" });
});
