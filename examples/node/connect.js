// Requests with a timeout, failover and a new login. Each member has its own client, because a
// client with several hosts keeps sending requests to a frozen member.

import { X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import { createSecureContext } from 'node:tls';
import { noop } from 'cockatiel';
import { Etcd3 } from 'etcd3';

/** @import { ICompare, IOptions, IRangeRequest, IRequestOp } from 'etcd3' */

export const TIMEOUT = 2000; // Milliseconds for one request. A frozen member sends no error.
export const PAUSE = 200; // Milliseconds between two attempts.
const REFUSALS = /^\d+ (INVALID_ARGUMENT|PERMISSION_DENIED|FAILED_PRECONDITION|OUT_OF_RANGE)/;

/** The settings or the request are wrong, so another attempt would not help. */
export class Refused extends Error {}

/** The deadline has passed, or the lease has ended. */
export class Lost extends Error {}

/** Abort this to end all calls. */
export const stopping = new AbortController();

/** The range of the keys under a prefix that ends with "/". The next character is "0". */
export const under = (/** @type {string} */ prefix) => ({
  key: Buffer.from(prefix),
  range_end: Buffer.from(`${prefix.slice(0, -1)}0`),
});

/**
 * A comparison for `txn`. A key that does not exist has the create revision 0.
 * @type {(key: string, revision: string) => ICompare}
 */
export const createdAt = (key, revision) => ({
  key: Buffer.from(key),
  target: 'Create',
  create_revision: revision,
});

/** @type {(key: string, value: string | Buffer, lease?: string) => IRequestOp} */
export const put = (key, value, lease = '0') => ({
  request_put: { key: Buffer.from(key), value: Buffer.from(value), lease },
});

/** @type {(key: string) => IRequestOp} */
export const remove = (key) => ({ request_delete_range: { key: Buffer.from(key) } });

/** @returns {IOptions['credentials']} */
function readCredentials() {
  try {
    const [ca, cert, key] = ['CACERT', 'CERT', 'KEY']
      .map((name) => process.env[`ETCDCTL_${name}`])
      .map((file) => (file ? readFileSync(file) : undefined));
    if (!cert !== !key) throw new Error('a certificate and its key must be set together');
    if (ca) new X509Certificate(ca);
    createSecureContext({ cert, key });
    // Without a CA, gRPC uses the roots that Node trusts.
    return { rootCertificate: /** @type {Buffer} */ (ca), certChain: cert, privateKey: key };
  } catch (error) {
    throw new Refused(`check ETCDCTL_CACERT, ETCDCTL_CERT and ETCDCTL_KEY: ${error}`);
  }
}

/** @param {string} url */
function connect(url) {
  const [username, ...password] = (process.env.ETCDCTL_USER ?? '').split(':');
  const credentials = readCredentials();
  // The login also opens the connection. If it outlasts an attempt, a later one uses its result.
  const callOptions = () => ({ deadline: Date.now() + 8 * TIMEOUT });
  return new Etcd3({
    hosts: url.replace(/\/$/, ''),
    credentials: url.startsWith('https:') ? credentials : undefined,
    auth: username ? { username, password: password.join(':'), callOptions } : undefined,
    defaultCallOptions: ({ isStream }) => (isStream ? {} : { deadline: Date.now() + TIMEOUT }),
    faultHandling: { host: () => noop, global: noop }, // `call` does the retries.
    grpcOptions: {
      'grpc.max_reconnect_backoff_ms': TIMEOUT,
      'grpc.max_receive_message_length': -1, // A watch that catches up can exceed 4 MiB.
    },
  });
}

/** @type {{ url: string, client: Etcd3 }[]} */
let members = [];
let current = 0;

/** The client of the member in use. */
export const currentClient = () => members[current].client;

/** Repeats each request until it succeeds, or until a deadline. */
export class Etcd {
  /** @param {number} deadline in terms of `performance.now()`, which is monotonic */
  constructor(deadline = Infinity, signal = stopping.signal) {
    this.deadline = deadline;
    this.signal = signal;
    if (members.length > 0) return;
    const urls = (process.env.ETCDCTL_ENDPOINTS || 'http://127.0.0.1:2379').trim().split(/ *, */);
    if (!urls.every((url) => /^https?:\/\/[^/]+:\d+\/?$/.test(url) && URL.canParse(url))) {
      throw new Refused('ETCDCTL_ENDPOINTS must list URLs such as http://127.0.0.1:2379');
    }
    members = urls.map((url) => ({ url, client: connect(url) }));
  }

  /** The milliseconds until the deadline. Throws Lost after it. */
  remaining() {
    this.signal.throwIfAborted();
    const milliseconds = this.deadline - performance.now();
    if (milliseconds <= 0) throw new Lost();
    return milliseconds;
  }

  /** @param {number} milliseconds */
  async sleep(milliseconds) {
    await delay(Math.min(milliseconds, this.remaining()), null, { signal: this.signal });
    this.remaining();
  }

  /**
   * A request that timed out may still take effect, so it must be safe to repeat.
   * @template T
   * @param {(client: Etcd3) => Promise<T>} request
   * @returns {Promise<T>}
   */
  async call(request) {
    for (;;) {
      const index = current;
      const member = members[index];
      const attempt = new AbortController();
      const limit = Math.min(TIMEOUT, this.remaining());
      const timeout = delay(limit, null, { signal: attempt.signal }).then(() => {
        throw new Error('no answer in time');
      });
      try {
        return await Promise.race([timeout, request(member.client)]);
      } catch (error) {
        const { message } = /** @type {Error} */ (error);
        this.remaining();
        if (error instanceof Lost || message.includes('lease not found')) throw new Lost();
        if (/invalid auth token|auth store is old/.test(message)) {
          // etcd3 does not log in again for a stream, but a new client does.
          member.client.close();
          member.client = connect(member.url);
        } else if (REFUSALS.test(message)) {
          throw new Refused(`${member.url} refused the request: ${message}`);
        } else {
          console.error(`${member.url}: ${message}`);
          current = (index + 1) % members.length;
        }
      } finally {
        attempt.abort();
      }
      await this.sleep(PAUSE);
    }
  }

  /** @param {IRangeRequest} request */
  read(request) {
    return this.call((client) => client.kv.range(request));
  }

  /**
   * @param {ICompare[]} compare
   * @param {IRequestOp[]} success
   */
  async txn(compare, ...success) {
    return (await this.call((client) => client.kv.txn({ compare, success }))).succeeded;
  }
}
