// Starts the kube-apiserver that is on PATH, on loopback and without controllers.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import type { IncomingMessage } from "node:http";
import https from "node:https";
import { join } from "node:path";
import { text } from "node:stream/consumers";

import { certificate } from "../harness/certificates.ts";
import { PATIENCE_MS, Program, freePort, temporaryDirectory } from "../harness/process.ts";
import type { KubernetesObject } from "./decoders.ts";

export async function startApiServer(storeUrl: string) {
  const [tls, port, token] = [certificate(), await freePort(), randomUUID()];
  const url = `https://127.0.0.1:${port}`;
  const tokens = join(temporaryDirectory(), "tokens");
  writeFileSync(tokens, `${token},admin,admin,system:masters\n`);
  const program = new Program("kube-apiserver", [
    `--etcd-servers=${storeUrl}`,
    "--bind-address=127.0.0.1",
    "--advertise-address=127.0.0.1",
    `--secure-port=${port}`,
    "--endpoint-reconciler-type=none",
    "--service-cluster-ip-range=192.0.2.0/24",
    `--tls-cert-file=${tls.cert}`,
    `--tls-private-key-file=${tls.key}`,
    `--token-auth-file=${tokens}`,
    "--authorization-mode=RBAC",
    `--service-account-issuer=${url}`,
    `--service-account-key-file=${tls.cert}`,
    `--service-account-signing-key-file=${tls.key}`,
  ]);

  /** Reads a path, or applies an object to it. */
  const send = async (path: string, object?: object): Promise<string> => {
    const [method, signal] = [object ? "PATCH" : "GET", AbortSignal.timeout(PATIENCE_MS)];
    const type = object ? "application/apply-patch+yaml" : "application/json";
    const headers = { Authorization: `Bearer ${token}`, "Content-Type": type };
    const options = { method, headers, signal, ca: readFileSync(tls.ca) };
    const response = await new Promise<IncomingMessage>((done, fail) => {
      https
        .request(url + path, options, done)
        .on("error", fail)
        .end(JSON.stringify(object));
    });
    const answer = await text(response);
    assert.ok(Number(response.statusCode) < 300, `${method} ${path}: ${answer}`);
    return answer;
  };

  const pathOf = async ({ apiVersion, kind, metadata }: KubernetesObject): Promise<string> => {
    const group = `/${apiVersion === "v1" ? "api" : "apis"}/${apiVersion}`;
    const resources: { name: string; kind: string; namespaced: boolean }[] = JSON.parse(
      await send(group),
    ).resources;
    const resource = resources.find((it) => it.kind === kind && !it.name.includes("/"));
    assert.ok(resource, `${group} has no ${kind}`);
    const scope = resource.namespaced ? `/namespaces/${metadata.namespace ?? "shop"}` : "";
    return `${group}${scope}/${resource.name}/${metadata.name}`;
  };

  await program.waitFor(() => send("/readyz"));
  return { send, pathOf };
}
