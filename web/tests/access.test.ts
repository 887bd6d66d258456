// The page "Users and roles".

import assert from "node:assert/strict";

import { Program, base64, binaries, browserTest, contentText, go } from "./harness/index.ts";
import { logIn, passwordOf, prefixRange, shared, waitForText } from "./harness/index.ts";

type Question = [user: string, operation: "get" | "put", key: string, isPrefix?: boolean];

const QUESTIONS: Question[] = [
  ["alice", "get", "/flags/reviews"],
  ["alice", "put", "/flags/reviews"],
  ["alice", "get", "/config/", true],
  ["alice", "get", "/config", true],
  ["bob", "put", "/billing/r"],
  ["bob", "put", "/billing/s"],
  ["bob", "get", "/billing/", true],
  ["bob", "get", "schema-version"],
  ["bob", "get", "schema-version", true],
  ["bob", "get", "/health/billing"],
  ["backup", "get", "", true],
  ["intern", "get", "a"],
  ["root", "put", "a"],
];

browserTest("the checker agrees with the server and with `ctl auth why`", async ({ open }) => {
  const { cluster } = await shared.secured();
  const page = await open(await cluster.startConsole({ user: "root" }), "#/access");
  const verdicts = new Set<boolean>();
  for (const [user, operation, key, isPrefix = false] of QUESTIONS) {
    const all = { key: base64("\0"), range_end: base64("\0") };
    const range = isPrefix ? (key ? prefixRange(key) : all) : { key: base64(key) };
    // The server authorizes both branches of a transaction, but runs only the empty one.
    const failure = [{ [operation === "get" ? "request_range" : "request_put"]: range }];
    const client = await cluster.member(0).api.login(user, passwordOf(user));
    const isAllowed = await client.call("kv/txn", { failure }).then(
      () => true,
      (error: Error) => (assert.match(error.message, /permission denied/), false),
    );
    verdicts.add(isAllowed);

    const flags = [...cluster.clientFlags("root"), "--command-timeout=1m", "--dial-timeout=1m"];
    const words = ["ctl", "auth", "why", user, key, operation, `--prefix=${isPrefix}`];
    const why = new Program(binaries.quorate(), [...words, ...flags]);
    assert.equal(await why.exitCode(), isAllowed ? 0 : 1, why.output);

    await go(page, `#/access?as=${user}&op=${operation}&key=${key}&prefix=${isPrefix}`);
    const answer = (await page.locator(".checker").innerText()).replace(/\s+/g, " ");
    assert.ok(answer.includes(`${isAllowed ? "Allowed" : "Refused"}: ${user} `), answer);
    const roles = [...why.output.matchAll(/role (\w+) has/g)].map((match) => match[1]);
    const named = await page.locator(".checker .grants a").allInnerTexts();
    assert.deepEqual(isAllowed ? named : roles.filter((role) => named.includes(role ?? "")), roles);
  }
  assert.equal(verdicts.size, 2);
});

browserTest("permissions are shown by their shape, with commands", async ({ open }) => {
  const page = await open((await shared.quorate()).site, "#/access?tab=roles");
  await waitForText(page, ["Authentication is disabled", "Read all keys"]);
  await page.getByRole("link", { name: "accounting" }).click();
  await page.getByText("Commands that create this role").click();
  await waitForText(page, [
    "Read, write from /billing/a to before /billing/s",
    "Read key schema-version",
    "Write prefix /health/",
    "role grant-permission --prefix accounting write /health/",
  ]);

  await page.getByLabel("Key", { exact: true }).fill("/services/search/1");
  await page.keyboard.press("Enter");
  await waitForText(page, ["may get key /services/search/1: alice backup bob root"]);
});

browserTest("a restricted user sees and checks only their own roles", async ({ open }) => {
  const page = await open((await shared.secured()).cluster.memberConsole(), "#/access");
  await logIn(page, "bob");
  await waitForText(page, ["You are bob", "accounting", "prefix /services/"]);
  assert.doesNotMatch(await contentText(page), /alice|developer/);
  await page.getByLabel("Key", { exact: true }).fill("/health/a");
  await page.keyboard.press("Enter");
  await waitForText(page, ["bob may not get", "Write prefix /health/ through accounting"]);
  await go(page, "#/access?as=alice&key=a");
  await waitForText(page, ["Only users with the role root may check other users"]);
});
