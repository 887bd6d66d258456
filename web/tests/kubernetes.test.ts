// Kubernetes objects in the console and in `ctl history`, with values that kube-apiserver wrote.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

import type { Page } from "playwright-core";

import { browserTest, contentText, eventually, go, shared, waitForText } from "./harness/index.ts";
import { field } from "./harness/seed.ts";
import {
  RECORDED,
  type Sample,
  checkSamples,
  decodeWithBoth,
  history,
} from "./kubernetes/decoders.ts";

const SAMPLES = readFileSync(RECORDED, "utf8")
  .trim()
  .split("\n")
  .map((line): Sample => JSON.parse(line));

const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });

function stored(kind: string, version = 0): Buffer {
  const sample = SAMPLES.filter(({ object }) => object.kind === kind)[version];
  assert.ok(sample);
  return Buffer.from(sample.stored, "base64");
}

/** Replaces text in a stored value. In protobuf, the length must stay the same. */
function edited(value: Buffer, from: string, to: string): Buffer {
  return Buffer.from(value.toString("latin1").replace(from, to), "latin1");
}

function envelope(name: string, ...fields: Buffer[]): Buffer {
  const [kind = "", apiVersion = "v1"] = name.split(" ");
  const type = field(1, field(1, apiVersion), field(2, kind));
  return Buffer.concat([Buffer.from("k8s\0"), type, field(2, ...fields)]);
}

async function expectText(page: Page, shown: string[], hidden: string): Promise<void> {
  await waitForText(page, shown);
  assert.ok(!(await contentText(page)).includes(hidden), `the page shows ${hidden}`);
}

browserTest("both decoders give what kube-apiserver returned", async () => {
  assert.ok((await checkSamples((await shared.quorate()).cluster.api, SAMPLES)) >= 15);
});

browserTest("both decoders show unknown fields and kinds by number", async () => {
  const metadata = field(1, field(1, "web"), field(3, Buffer.of(0xff)), field(7, "no number"));
  const spec = field(2, field(2, field(99, "inlined")), field(99, "a"), field(99, "b"));
  let nested = field(1, "core");
  for (let depth = 0; depth < 5000; depth++) nested = field(9, nested);
  const [known, unknown, deep] = await decodeWithBoth((await shared.quorate()).cluster.api, [
    envelope("PersistentVolume", metadata, spec),
    envelope("Route", metadata, field(2, Buffer.of(0x08, 5))),
    // This kind has a message that contains itself.
    envelope("Workload scheduling.k8s.io/v1alpha3", field(2, field(3, nested))),
  ]);
  const named = "metadata:\n  name: web\n  field 3: !hex ff\n  field 7: no number";
  const both = (kind: string, rest: string) =>
    Array(2).fill(`apiVersion: v1\nkind: ${kind}\n${named}\n${rest}\n`);
  assert.deepEqual(
    known,
    both("PersistentVolume", "spec:\n  field 2.99: inlined\n  field 99:\n    - a\n    - b"),
  );
  assert.deepEqual(unknown, both("Route", "field 2:\n  field 1: 5"));
  assert.deepEqual(
    deep?.map((text) => /^ {200,300}(- )?field 9: !hex/m.test(text)),
    [true, true],
  );
});

browserTest("ctl history compares objects as YAML, except Secrets", async () => {
  const { api } = (await shared.etcd()).cluster;
  const change = async (...values: Buffer[]) => {
    for (const value of values) await api.put("/t/objects/history", value);
    return history(api, "/t/objects/history", "--limit=1");
  };
  const [scaled, custom] = [stored("Deployment", 1), stored("Gadget")];
  const diff = await change(stored("Deployment"), scaled);
  assert.match(diff, /managedFields: # folded\n {2}spec:\n- {3}replicas: 1\n\+ {3}replicas: 5\n/);
  assert.match(await change(edited(scaled, "tests", "other")), /^\+ +- manager: other$/m);
  assert.match(await change(scaled.subarray(0, 99)), /binary value of 99 bytes, before \d+/);
  assert.match(await change(custom, edited(custom, ":0.1", ":0.2")), /^\+ +ratio: 0.2$/m);
  assert.match(await change(custom, edited(custom, "{", "{ ")), /^\+ \{ "apiVersion"/m);
  // A Secret on either side hides the difference, in whatever form it is stored.
  const hidden = /^revision .*\n\(a secret; --show-secrets shows it\)\n\n/;
  const json = '{"apiVersion":"v1","kind":"Secret","metadata":{}}';
  for (const value of [stored("Secret"), Buffer.from("text"), Buffer.from(json)])
    assert.match(await change(value), hidden);
  const shown = await history(api, "/t/objects/history", "--limit=1", "--show-secrets");
  assert.match(shown, /^- text\n\+ apiVersion: v1\n\+ kind: Secret\n/m);
});

browserTest("an object fills the window, with its managedFields folded", async ({ open }) => {
  const { cluster, site } = await shared.quorate();
  const [key, scaled] = ["/t/objects/web", stored("Deployment", 1)];
  for (const value of [stored("Deployment"), scaled]) await cluster.api.put(key, value);
  await cluster.api.put("/t/objects/markup", stored("ConfigMap"));
  const page = await open(site, "#/keys?key=/config/checkout/settings");
  const hasTable = () =>
    page.evaluate(() => performance.getEntries().some(({ name }) => name.endsWith("/table.js")));
  assert.ok(!(await hasTable()));
  await go(page, `#/keys?key=${key}`);
  await expectText(page, ["replicas: 5", "managedFields: # folded"], "f:replicas");
  assert.ok(await hasTable());
  const share = await page
    .getByRole("region", { name: "Value" })
    .evaluate((value) => (value.clientWidth * value.clientHeight) / (innerWidth * innerHeight));
  assert.ok(share > 0.5, `the value has ${share} of the window`);
  await button(page, "Show managedFields").click();
  await waitForText(page, ["f:replicas"]);

  await go(page, `#/keys?key=${key}&tab=history`);
  await expectText(page, ["replicas: 1", "replicas: 5"], "f:replicas");
  await button(page, "Show managedFields").click();
  await waitForText(page, ["f:replicas"]);
  await cluster.api.put(key, edited(scaled, "tests", "other"));
  await go(page, "#/keys?key=/t/objects/markup");
  await waitForText(page, ["<x-injected>", "\\u202e"]);
  await go(page, `#/keys?key=${key}&tab=history`);
  await waitForText(page, ["manager: other"]);

  await page.route("**/table.js", (route) => route.abort());
  await page.reload();
  await waitForText(page, ["The field names could not be loaded", "field 1: other"]);
});

browserTest("OpenShift's Secrets are hidden in every view", async ({ open, start }) => {
  const cluster = await start();
  const prefix = "/kubernetes.io/secrets/";
  await cluster.api.put(`${prefix}shop/web`, stored("Secret"));
  const page = await open(await cluster.startConsole({ flags: ["--read-only"] }), "#/live");
  await eventually(async () => {
    await cluster.api.put(`${prefix}shop/plain`, "not-a-real-token");
    assert.match(await contentText(page), /shop\/plain/);
  });
  await expectText(page, ["Show secret"], "real-token");
  for (const query of [
    "view=search&in=values&q=not-a",
    `key=${prefix}shop/web&tab=history`,
    `key=${prefix}shop/web`,
  ]) {
    await go(page, `#/keys?${query}`);
    await expectText(page, ["is a secret"], "real-token");
  }
  await button(page, "Show value").click();
  await waitForText(page, [`token: ${btoa("not-a-real-token")} # not-a-real-token`]);
});

browserTest("editing warns of a Kubernetes object, but not of other JSON", async ({ open }) => {
  const { cluster, site } = await shared.quorate();
  const values = { custom: stored("Gadget"), builtin: stored("Deployment"), other: '{"kind":"a"}' };
  const page = await open(site, "#/keys");
  for (const [name, value] of Object.entries(values)) {
    await cluster.api.put(`/t/edited/${name}`, value);
    await go(page, `#/keys?key=/t/edited/${name}`);
    await waitForText(page, [`get /t/edited/${name}`]);
    await button(page, "Edit").click();
    await button(page, "Review").waitFor();
    assert.equal(await page.getByText("This is a Kubernetes object").isVisible(), name !== "other");
    await button(page, "Cancel").click();
    await button(page, "Delete").click();
    await page.getByText("Until the next compaction, you can restore").waitFor();
    assert.equal(await page.getByText("Deleting it here").isVisible(), name !== "other");
    await button(page, "Cancel").click();
  }
  await go(page, "#/keys?prefix=/t/edited/");
  await button(page, "Delete prefix").click();
  await page.getByText("These keys include Kubernetes objects").waitFor();
});
