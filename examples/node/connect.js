// Requests with a timeout, failover and a new login. Each member has its own client, because a
// client with several hosts keeps sending requests to a frozen member.

import { X509Certificate } from 'node:crypto';
import { setMaxListeners } from 'node:events';
import { readFileSync } from 'node:fs';
import { isIP } from 'node:net';
import { setTimeout as delay } from 'node:timers/promises';
import tls from 'node:tls';
import { noop } from 'cockatiel';
import { Etcd3 } from 'etcd3';

/** @import { ICompare, IOptions, IRangeRequest, IRequestOp } from 'etcd3' */

export const TIMEOUT = 2000; // Milliseconds for one request. A frozen member sends no error.
export const PAUSE = 200; // Milliseconds between two attempts.
const REFUSALS = /^\d+ (INVALID_ARGUMENT|PERMISSION_DENIED|FAILED_PRECONDITION|OUT_OF_RANGE)/;

// gRPC sends the host as the TLS server name, which Node refuses if it is an IP address. etcd3 has
// no option for this. Without a server name, Node still checks the certificate against the host.
tls.connect = new Proxy(tls.connect, {
  apply(original, self, [options, ...rest]) {
    const allowed = isIP(options?.servername) ? { ...options, servername: undefined } : options;
    return Reflect.apply(original, self, [allowed, ...rest]);
  },
});

/** The settings or the request are wrong, so another attempt would not help. */
export class Refused extends Error {}

/** The lease is ending. */
export class Lost extends Error {}

/** The range of the keys under a prefix that ends with "/". The next character is "0". */
export const under = (/** @type {string} */ prefix) => ({
  key: Buffer.from(prefix),
  range_end: Buffer.from(`${prefix.slice(0, -1)}0`),
});

/**
 * A comparison for `txn`. A key that does not exist has the create revision 0.
 * @type {(key: string | Buffer, revision: string) => ICompare}
 */
export const createdAt = (key, revision) => ({
  key: Buffer.from(key),
  target: 'Create',
  create_revision: revision,
});

/** @type {(key: string | Buffer, value: string | Buffer, lease?: string) => IRequestOp} */
export const put = (key, value, lease = '0') => ({
  request_put: { key: Buffer.from(key), value: Buffer.from(value), lease },
});

/** @type {(key: string | Buffer) => IRequestOp} */
export const remove = (key) => ({ request_delete_range: { key: Buffer.from(key) } });

/**
 * `user` is "name:password". The other three are the paths of files for TLS.
 * @typedef {{ user?: string, ca?: string, cert?: string, key?: string }} Settings
 */

/** @type {(settings: Settings) => IOptions['credentials']} */
function readCredentials(settings) {
  try {
    const files = [settings.ca, settings.cert, settings.key];
    const [ca, cert, key] = files.map((file) => (file ? readFileSync(file) : undefined));
    if (!cert !== !key) throw new Error('a certificate and its key must be set together');
    if (ca) new X509Certificate(ca);
    tls.createSecureContext({ cert, key });
    // Without a CA, gRPC uses the roots that Node trusts.
    return { rootCertificate: /** @type {Buffer} */ (ca), certChain: cert, privateKey: key };
  } catch (error) {
    throw new Refused(`check the CA, the certificate and its key: ${error}`);
  }
}

/** @type {(url: string, settings: Settings) => Etcd3} */
function connect(url, settings) {
  const [username, ...password] = (settings.user ?? '').split(':');
  const credentials = readCredentials(settings);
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

/** The clients of the members, and the member in use. */
export class Connection {
  current = 0;

  /**
   * @param {string[]} endpoints
   * @param {Settings} settings
   */
  constructor(endpoints, settings = {}) {
    const scheme = settings.ca || settings.cert ? 'https://' : 'http://';
    const urls = endpoints.map((url) => (url.includes('://') ? url : scheme + url));
    if (!urls.every((url) => /^https?:\/\/[^/]+:\d+\/?$/.test(url) && URL.canParse(url))) {
      throw new Refused('each endpoint must have a form such as 127.0.0.1:2379');
    }
    this.settings = settings;
    this.members = urls.map((url) => ({ url, client: connect(url, settings) }));
  }

  get client() {
    return this.members[this.current].client;
  }

  close() {
    for (const { client } of this.members) client.close();
  }
}

/** Repeats each request until it succeeds. Once the signal aborts, the methods throw its reason. */
export class Etcd {
  /**
   * @param {Connection} connection
   * @param {AbortSignal} signal
   */
  constructor(connection, signal) {
    this.connection = connection;
    this.signal = signal;
    setMaxListeners(Infinity, signal); // Each running call and session listens to it.
  }

  /** @param {number} milliseconds */
  async sleep(milliseconds) {
    const { signal } = this;
    await delay(milliseconds, null, { signal }).catch(() => signal.throwIfAborted());
  }

  /** For cleaning up. Its requests outlast this object's signal, but only by a few seconds. */
  briefly() {
    return new Etcd(this.connection, AbortSignal.timeout(2 * TIMEOUT));
  }

  /**
   * A request that timed out may still take effect, so it must be safe to repeat.
   * @template T
   * @param {(client: Etcd3) => Promise<T>} request
   * @returns {Promise<T>}
   */
  async call(request) {
    const { connection, signal } = this;
    for (;;) {
      signal.throwIfAborted();
      const index = connection.current;
      const member = connection.members[index];
      const attempt = new AbortController();
      const abandon = () => attempt.abort();
      signal.addEventListener('abort', abandon);
      const timeout = delay(TIMEOUT, null, { signal: attempt.signal }).then(() => {
        throw new Error('no answer in time');
      });
      try {
        return await Promise.race([timeout, request(member.client)]);
      } catch (error) {
        const { message } = /** @type {Error} */ (error);
        signal.throwIfAborted();
        if (error instanceof Lost || message.includes('lease not found')) throw new Lost();
        if (/invalid auth token|auth store is old/.test(message)) {
          // etcd3 does not log in again for a stream, but a new client does.
          member.client.close();
          member.client = connect(member.url, connection.settings);
        } else if (REFUSALS.test(message) || message.includes('larger than max')) {
          throw new Refused(`${member.url} refused the request: ${message}`);
        } else {
          console.error(`${member.url}: ${message}`);
          connection.current = (index + 1) % connection.members.length;
        }
      } finally {
        signal.removeEventListener('abort', abandon);
        abandon();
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
