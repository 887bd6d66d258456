// Compares both decoders with a real kube-apiserver, and with the test data of Kubernetes' API.
// It needs kube-apiserver and go on PATH. With --record, it also writes the samples for CI.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";

import { parse } from "yaml";

import { decode, render } from "../../src/values/format.ts";
import { loadTable } from "../../src/values/schema.ts";
import { Cluster, base64, eventually } from "../harness/index.ts";
import { startApiServer } from "./apiserver.ts";
import { type KubernetesObject, RECORDED, type Sample, checkSamples } from "./decoders.ts";

/** The API server does not return these keys, or only in another API version than it stores. */
const NOT_SERVED = /^\/registry\/(ranges|peerserverleases|apiextensions\.k8s\.io)\//;
/** Kubernetes has no test data for these API versions, and stores none of their kinds. */
const NO_TEST_DATA = /^(meta\.k8s\.io\/v1|authentication\.k8s\.io\/v1alpha1) /;

const table = await loadTable();

void test("all objects of kube-apiserver decode to what it returns", async () => {
  const { api } = await Cluster.start();
  const { send, pathOf } = await startApiServer(api.url);
  const read = async (key: string, revision?: string) => {
    const request = { key: base64(key), revision };
    return (await api.call<{ kvs: [{ value: string }] }>("kv/range", request)).kvs[0].value;
  };
  const withValue = async (key: string, json: string): Promise<Sample> => {
    const object: KubernetesObject = JSON.parse(json);
    const stored = await read(key, object.metadata.resourceVersion);
    delete object.metadata.resourceVersion;
    return { stored, object };
  };
  const applied: { path: string; json: string }[] = [];
  const objects = readFileSync(new URL("objects.yaml", import.meta.url), "utf8");
  for (const object of parse(objects, { merge: true })) {
    // A custom resource is served only some time after its definition.
    const path = await eventually(() => pathOf(object));
    // The server adds some defaults only when it reads, such as the phase of a new claim. The
    // second write stores them.
    await send(`${path}?fieldManager=tests`, object);
    applied.push({ path, json: await send(`${path}?fieldManager=tests`, object) });
  }
  const [current, ours]: [Sample[], Sample[]] = [[], []];
  for (const key of (await api.keys("/registry/")).filter((key) => !NOT_SERVED.test(key))) {
    const value = Buffer.from(await read(key), "base64");
    const path = await pathOf(parse(render(decode(value, table), "kubernetes")));
    current.push(await withValue(key, await send(path)));
    for (const { json } of applied.filter((it) => it.path === path)) {
      ours.push(await withValue(key, json));
    }
  }
  if (process.argv.includes("--record")) {
    // Invisible characters are escaped, so that the file is safe to view.
    const escape = (unit: string) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
    const lines = ours.map((sample) => `${JSON.stringify(sample).replace(/[^ -~]/g, escape)}\n`);
    writeFileSync(RECORDED, lines.join(""));
  }
  const kinds = await checkSamples(api, [...current, ...ours]);
  assert.ok(kinds >= 15);
  const { gitVersion } = JSON.parse(await send("/version"));
  console.log(`evidence: ${current.length} objects of ${kinds} kinds, written by ${gitVersion}`);
});

void test("every field of every kind decodes as in Kubernetes' test data", async () => {
  const module = `k8s.io/api@${table.version}`;
  const { Dir } = JSON.parse(execFileSync("go", ["mod", "download", "-json", module]).toString());
  const kinds = Object.keys(table.kinds).filter((kind) => !NO_TEST_DATA.test(kind));
  const samples = kinds.map((kind): Sample => {
    const path = join(Dir, "testdata/HEAD", kind.replace(/^v1 /, "core/v1 ").replace(/[/ ]/g, "."));
    const object = JSON.parse(readFileSync(`${path}.json`, "utf8"));
    return { stored: readFileSync(`${path}.pb`, "base64"), object };
  });
  const count = await checkSamples((await Cluster.start()).api, samples);
  console.log(`evidence: all fields of ${count} kinds in ${kinds.length} versions, from ${module}`);
});
