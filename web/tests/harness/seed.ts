// The invented data of a small company, which the tests and the screenshots show.

import { type Api, type Data, base64, prefixRange } from "./api.ts";
import { passwordOf } from "./cluster.ts";

/** Markup that runs a script, and adds an element `<x-injected>`, if it is ever parsed as HTML. */
export const MARKUP = `"'><x-injected><img src=x onerror=alert(1)><script>alert(2)<\\script>`;

const SERVICES = ["billing", "catalog", "checkout", "gateway", "search", "shipping"];
const NAMESPACES = ["default", "kube-system", "monitoring", "shop"];

type Pair = [Data, Data];

const count = (length: number): number[] => Array.from({ length }, (_, index) => index);

/** Five letters and digits that depend only on `number`. */
const suffix = (number: number): string =>
  (Math.imul(number + 7, 0x9e3779b1) >>> 0).toString(36).padStart(5, "0").slice(-5);

/** A length-delimited protobuf field. */
export function field(number: number, ...parts: Data[]): Buffer {
  const varint = (n: number): number[] => (n < 128 ? [n] : [(n & 127) | 128, ...varint(n >> 7)]);
  const body = Buffer.concat(parts.map((part) => Buffer.from(part)));
  return Buffer.concat([Buffer.from([...varint(number * 8 + 2), ...varint(body.length)]), body]);
}

/** A built-in Kubernetes object in the API server's storage format. */
function kubernetes(kind: string, namespace: string, name: string, app: string, rest: Data): Pair {
  const label = field(11, field(1, "app"), field(2, app));
  const metadata = field(1, field(1, name), field(3, namespace), label);
  const type = field(1, field(1, "v1"), field(2, kind));
  const value = Buffer.concat([Buffer.from("k8s\0"), type, field(2, metadata, rest)]);
  return [`/registry/${kind.toLowerCase()}s/${namespace}/${name}`, value];
}

function registry(): Pair[] {
  return NAMESPACES.flatMap((namespace, rank) =>
    SERVICES.flatMap((app, index) => {
      const names = count(2 + 2 * rank).map((n) => `${app}-${suffix(100 * index + 10 * rank + n)}`);
      const image = field(2, `images.example/${app}:2.${String(index)}.0`);
      const settings = count(12).map((n) =>
        field(7, field(1, `OPTION_${String(n)}`), field(2, "on")),
      );
      const spec = field(2, field(2, field(1, app), image, ...settings));
      const entry = (name: string, value: string) => field(2, field(1, name), field(2, value));
      return [
        ...names.map((name) => kubernetes("Pod", namespace, name, app, spec)),
        ...names.map((name) => kubernetes("Event", namespace, name, app, field(3, "Started"))),
        kubernetes("ConfigMap", namespace, app, app, entry("routes", "/v1/items\n".repeat(90))),
        kubernetes("Secret", namespace, `${app}-token`, app, entry("token", "not-a-real-token")),
      ];
    }),
  );
}

const checkout = (timeout: number): string =>
  JSON.stringify({ currency: "EUR", timeout_ms: timeout, providers: ["card", "invoice"] }, null, 2);

/** About 350 keys: Kubernetes objects, JSON, YAML, text, binary, and keys with odd names. */
export async function seedKeys(api: Api): Promise<void> {
  await api.putAll([
    ...registry(),
    ["/config/gateway/routes.yaml", "routes:\n  - path: /cart\n    service: checkout\n"],
    ["/config/gateway/banner", "Free shipping until Sunday"],
    ["/config/search/weights.bin", Uint8Array.from(count(256))],
    ...SERVICES.map((name): Pair => [`/config/${name}/log-level`, "info"]),
    ...["dark-mode", "one-click", "reviews"].map((name): Pair => [`/flags/${name}`, "true"]),
    ["/billing/rates/standard", "19"],
    ["schema-version", "42"],
    ["imported/name", "plain"],
    ["imported/name\r", "with a carriage return"],
    [Buffer.from("imported/caf\xe9", "latin1"), "not UTF-8"],
  ]);
  for (const ms of [1000, 2500, 4000]) await api.put("/config/checkout/settings", checkout(ms));
}

/** Leases of service instances, the locks `/locks/...` and the election `/elections/scheduler`. */
export async function seedLeases(api: Api): Promise<void> {
  for (const [index, name] of SERVICES.entries()) {
    const lease = await api.grant(900 * (index + 1));
    const address = JSON.stringify({ Addr: `192.0.2.${String(10 + index)}:8443` });
    await api.put(`/services/${name}/${suffix(index)}`, address, lease);
    if (index % 3 === 0) await api.put(`/health/${name}`, "passing", lease);
  }
  await api.grant(86_400);
  for (const seconds of [1200, 1800, 3600]) await api.enqueue("/locks/migration", "", seconds);
  await api.enqueue("/locks/invoices", "", 7200);
  for (const zone of ["b", "a", "c"])
    await api.enqueue("/elections/scheduler", `scheduler-${zone}`);
}

export type Grant = [type: "READ" | "WRITE" | "READWRITE", range: object];

export async function addRole(api: Api, name: string, grants: Grant[]): Promise<void> {
  await api.call("auth/role/add", { name });
  for (const [permType, range] of grants) {
    await api.call("auth/role/grant", { name, perm: { permType, ...range } });
  }
}

export async function addUser(api: Api, name: string, roles: string[]): Promise<void> {
  await api.call("auth/user/add", { name, password: passwordOf(name) });
  for (const role of roles) await api.call("auth/user/grant", { user: name, role });
}

/** Users and roles. alice may write `/config/` and `/locks/`, and read `/flags/` and `/services/`. */
export async function seedUsers(api: Api): Promise<void> {
  await addRole(api, "root", []);
  await addRole(api, "developer", [
    ["READWRITE", prefixRange("/config/")],
    ["READWRITE", prefixRange("/locks/")],
    ["READ", prefixRange("/flags/")],
  ]);
  await addRole(api, "discovery", [["READ", prefixRange("/services/")]]);
  await addRole(api, "kubernetes", [["READWRITE", prefixRange("/registry/")]]);
  await addRole(api, "auditor", [["READ", { key: base64("\0"), range_end: base64("\0") }]]);
  await addRole(api, "accounting", [
    ["READWRITE", { key: base64("/billing/a"), range_end: base64("/billing/s") }],
    ["READ", { key: base64("schema-version") }],
    ["WRITE", prefixRange("/health/")],
  ]);
  await addUser(api, "root", ["root"]);
  await addUser(api, "alice", ["developer", "discovery"]);
  await addUser(api, "bob", ["accounting", "discovery"]);
  await addUser(api, "apiserver", ["kubernetes"]);
  await addUser(api, "backup", ["auditor"]);
  await addUser(api, "intern", []);
}

/** Puts `MARKUP` into a key, a directory, a value, a lock, an election, a user and a role. */
export async function seedMarkup(api: Api): Promise<void> {
  await api.put(MARKUP, MARKUP, await api.grant(3600));
  await api.put(`/markup/${MARKUP}/${MARKUP}`, JSON.stringify({ [MARKUP]: MARKUP }));
  await api.enqueue(`/markup/lock${MARKUP}`, "");
  await api.enqueue(`/markup/election${MARKUP}`, MARKUP);
  await addRole(api, MARKUP, [["READ", prefixRange(`/markup/${MARKUP}/`)]]);
  await addUser(api, MARKUP, [MARKUP]);
}

/** Megabytes of Kubernetes objects with old versions, so that screenshots have realistic sizes. */
export async function seedBulk(api: Api): Promise<void> {
  const kinds: [kind: string, objects: number, bytes: number, versions: number][] = [
    ["Pod", 640, 3800, 2],
    ["Event", 2300, 520, 1],
    ["ConfigMap", 45, 30_000, 1],
    ["Lease", 60, 480, 40],
    ["ReplicaSet", 380, 2600, 1],
    ["Deployment", 96, 3000, 3],
    ["Secret", 130, 4200, 1],
    ["EndpointSlice", 96, 1100, 4],
    ["Service", 96, 1500, 1],
  ];
  for (const [kind, objects, bytes, versions] of kinds) {
    const pairs = count(objects).map((n) => {
      const [namespace = "", app = ""] = [NAMESPACES[n % 4], SERVICES[n % 6]];
      const spec = field(2, "x".repeat(bytes * (0.5 + ((n * 0.618) % 1))));
      return kubernetes(kind, namespace, `${app}-${suffix(1000 + n)}`, app, spec);
    });
    for (let version = 0; version < versions; version++) await api.putAll(pairs);
  }
}

export async function seed(api: Api): Promise<void> {
  await seedKeys(api);
  await seedLeases(api);
  await seedUsers(api);
}
