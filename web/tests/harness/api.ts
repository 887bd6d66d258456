// A client of a member's JSON gateway, with which tests prepare and check the state of a cluster.

import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { text } from "node:stream/consumers";

import type { Certificate } from "./certificates.ts";
import { PATIENCE_MS } from "./process.ts";

/** A key or a value. A string stands for its UTF-8 encoding. */
export type Data = string | Uint8Array;

/** The most operations in a transaction, with the default flags. */
const TXN_OPS_MAX = 128;

export const base64 = (data: Data): string => Buffer.from(data).toString("base64");

/** The `key` and `range_end` of a prefix whose last byte is not 0xff. */
export function prefixRange(prefix: Data): { key: string; range_end: string } {
  const end = Buffer.from(prefix).map((byte, at, all) => (at === all.length - 1 ? byte + 1 : byte));
  return { key: base64(prefix), range_end: base64(end) };
}

export class Api {
  private readonly agent: http.Agent;
  private token: string | undefined;

  constructor(
    readonly url: string,
    private readonly tls?: Certificate,
  ) {
    const read = (path: string) => readFileSync(path);
    this.agent = tls
      ? new https.Agent({ ca: read(tls.ca), cert: read(tls.cert), key: read(tls.key) })
      : new http.Agent();
  }

  /** Posts to `/v3/PATH`. A refusal throws an error with the server's message. */
  async call<T = unknown>(path: string, body: object = {}): Promise<T> {
    const headers = this.token === undefined ? {} : { Authorization: this.token };
    const signal = AbortSignal.timeout(PATIENCE_MS);
    const options = { method: "POST", agent: this.agent, headers, signal };
    const response = await new Promise<http.IncomingMessage>((done, fail) => {
      const request = (this.tls ? https : http).request(`${this.url}/v3/${path}`, options, done);
      request.on("error", fail).end(JSON.stringify(body));
    });
    const answer = await text(response);
    if (response.statusCode !== 200) throw new Error(`${path}: ${answer}`);
    return JSON.parse(answer) as T;
  }

  /** Returns a client that is logged in as this user. */
  async login(name: string, password: string): Promise<Api> {
    const api = new Api(this.url, this.tls);
    api.token = (await api.call<{ token: string }>("auth/authenticate", { name, password })).token;
    return api;
  }

  async put(key: Data, value: Data, lease?: string): Promise<void> {
    await this.call("kv/put", { key: base64(key), value: base64(value), lease });
  }

  async putAll(pairs: [key: Data, value: Data][]): Promise<void> {
    for (let at = 0; at < pairs.length; at += TXN_OPS_MAX) {
      const success = pairs
        .slice(at, at + TXN_OPS_MAX)
        .map(([key, value]) => ({ request_put: { key: base64(key), value: base64(value) } }));
      await this.call("kv/txn", { success });
    }
  }

  /** The value of a key as text, or `undefined` if the key does not exist. */
  async get(key: Data): Promise<string | undefined> {
    const { kvs } = await this.call<{ kvs?: { value?: string }[] }>("kv/range", {
      key: base64(key),
    });
    return kvs?.[0] && Buffer.from(kvs[0].value ?? "", "base64").toString();
  }

  /** The keys with a prefix, as text. */
  async keys(prefix: Data): Promise<string[]> {
    const request = { ...prefixRange(prefix), keys_only: true };
    const { kvs = [] } = await this.call<{ kvs?: { key: string }[] }>("kv/range", request);
    return kvs.map(({ key }) => Buffer.from(key, "base64").toString());
  }

  async delete(key: Data): Promise<void> {
    await this.call("kv/deleterange", { key: base64(key) });
  }

  /** Grants a lease, and returns its ID in decimal. */
  async grant(seconds: number, id?: string): Promise<string> {
    return (await this.call<{ ID: string }>("lease/grant", { TTL: seconds, ID: id })).ID;
  }

  /** Joins the queue of a lock or an election as the Go client does, and returns the lease. */
  async enqueue(name: string, value: Data, seconds = 3600): Promise<string> {
    const lease = await this.grant(seconds);
    await this.put(`${name}/${BigInt(lease).toString(16)}`, value, lease);
    return lease;
  }
}
