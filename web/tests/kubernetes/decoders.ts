// Runs the console's decoder of Kubernetes objects and that of `ctl history` on the same values.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { randomUUID } from "node:crypto";
import { promisify } from "node:util";

import { parse } from "yaml";

import { decode, render } from "../../src/values/format.ts";
import { loadTable } from "../../src/values/schema.ts";
import type { Api } from "../harness/api.ts";
import { binaries } from "../harness/process.ts";

export interface KubernetesObject {
  apiVersion: string;
  kind: string;
  metadata: { name?: string; namespace?: string; resourceVersion?: string };
}

/** A value in base64, and the object that it stands for. */
export interface Sample {
  stored: string;
  object: KubernetesObject;
}

/** What kube-apiserver stored and returned for `objects.yaml`. `prove.ts --record` writes it. */
export const RECORDED = new URL("recorded.jsonl", import.meta.url);

const OUTPUT_BYTES_MAX = 64 << 20;

export async function history(api: Api, key: string, ...flags: string[]): Promise<string> {
  const args = ["ctl", "--endpoints", api.url, "--command-timeout=60s", "history", key, ...flags];
  const options = { env: {}, maxBuffer: OUTPUT_BYTES_MAX };
  return (await promisify(execFile)(binaries.quorate(), args, options)).stdout;
}

/** The YAML of each value: first from the console, and then from `ctl history`. */
export async function decodeWithBoth(api: Api, values: Uint8Array[]): Promise<string[][]> {
  const key = `/t/objects/${randomUUID()}`;
  // After a deletion, the history shows the next value whole.
  for (const value of values) {
    await api.put(key, value);
    await api.delete(key);
  }
  const output = await history(api, key, "--show-managed-fields", "--show-secrets");
  const changes = [...output.matchAll(/^revision \d+: created.*\n((?:.+\n)+)/gm)].reverse();
  const table = await loadTable();
  return values.map((value, index) => [
    `${render(decode(value, table), "kubernetes")}\n`,
    changes[index]?.[1]?.replace(/^\+ /gm, "") ?? "",
  ]);
}

/** Requires that both decoders give each sample's object. Returns the number of kinds. */
export async function checkSamples(api: Api, samples: Sample[]): Promise<number> {
  const values = samples.map(({ stored }) => Buffer.from(stored, "base64"));
  for (const [index, texts] of (await decodeWithBoth(api, values)).entries()) {
    for (const text of new Set(texts)) {
      assert.doesNotMatch(text, /(?![\n\t])[\p{Cc}\p{Cf}]/u);
      assert.deepEqual(parse(text), samples[index]?.object);
    }
  }
  return new Set(samples.map(({ object }) => object.kind)).size;
}
