// A lease with its own deadline, and a lock on top. etcd3's own lease reports a loss only after
// twice the TTL, and its lock does not wait.

import { setMaxListeners } from 'node:events';
import { createdAt, Etcd, Lost, put, Refused, TIMEOUT, under } from './connect.js';
import { wait } from './follow.js';

/** @import { Etcd3, IRequestOp } from 'etcd3' */

const RESTART = 1000; // Milliseconds between two sessions of `forever`.

/**
 * Its `signal` aborts when only a quarter of the TTL is certain to be left, counted from when the
 * last confirmed renewal was *sent*. The cluster counts from a later moment, so the work has that
 * quarter to stop before another can take over. The signal also aborts when the program is stopping.
 * The lease is then still renewed, because the work may need longer than the TTL to stop.
 */
export class Session extends Etcd {
  lease = '0';
  #ending = new AbortController();
  signal = this.#ending.signal;
  #renewals = new AbortController();
  #notify = () => this.#ending.abort(new Lost());
  #end = () => {
    this.#notify();
    this.#renewals.abort(new Lost());
  };
  /** @type {NodeJS.Timeout | undefined} */
  #timer;

  /**
   * Runs a function with a new lease, and revokes the lease afterwards.
   * @param {Etcd} etcd Its signal also ends the session.
   * @param {number} TTL in seconds
   * @param {(session: Session) => Promise<void>} work
   * @returns {Promise<boolean>} false if the lease was lost
   */
  static async run(etcd, TTL, work) {
    etcd.signal.throwIfAborted();
    const session = new Session(etcd.connection, etcd.signal);
    setMaxListeners(Infinity, session.signal);
    etcd.signal.addEventListener('abort', session.#notify);
    try {
      await session.#extend(session, (client) => client.leaseClient.leaseGrant({ TTL }));
      session.#renew((TTL * 1000) / 4).catch(session.#end);
      await work(session);
      return true;
    } catch (error) {
      etcd.signal.throwIfAborted();
      if (error instanceof Lost || session.signal.aborted) return false;
      throw error;
    } finally {
      etcd.signal.removeEventListener('abort', session.#notify);
      session.#end();
      clearTimeout(session.#timer);
      const ID = session.lease;
      // If this fails, the lease expires by itself.
      const revoke = () => session.briefly().call((c) => c.leaseClient.leaseRevoke({ ID }));
      if (ID !== '0') await revoke().catch(() => {});
    }
  }

  /**
   * Repeats the work with a new lease whenever it returns or fails, until a refusal or the signal.
   * @type {(...args: Parameters<typeof Session.run>) => Promise<never>}
   */
  static async forever(etcd, ttl, work) {
    for (;;) {
      await Session.run(etcd, ttl, work).catch((error) => {
        if (error instanceof Refused || etcd.signal.aborted) throw error;
        console.error('starting again with a new lease after', JSON.stringify(String(error)));
      });
      await etcd.sleep(RESTART);
    }
  }

  /**
   * @param {Etcd} etcd
   * @param {(client: Etcd3) => Promise<{ ID: string, TTL: string }>} request
   */
  async #extend(etcd, request) {
    const { ID, TTL, sent } = await etcd.call(async (client) => {
      const sent = performance.now();
      return { ...(await request(client)), sent };
    });
    if (Number(TTL) <= 0) throw new Lost();
    this.lease = ID;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(this.#end, sent + (Number(TTL) * 1000 * 3) / 4 - performance.now());
  }

  /** @param {number} interval */
  async #renew(interval) {
    const renewer = new Etcd(this.connection, this.#renewals.signal);
    for (;;) {
      await renewer.sleep(interval);
      await this.#extend(renewer, async (client) => {
        const stream = await client.leaseClient.leaseKeepAlive({ deadline: Date.now() + TIMEOUT });
        return new Promise((resolve, reject) => {
          stream.on('data', resolve).on('error', reject);
          stream.write({ ID: this.lease });
          stream.end();
        });
      });
    }
  }

  /**
   * Waits until this session has the oldest key under a prefix, and holds it to its end.
   * @param {string} prefix
   * @param {string} value
   */
  async lock(prefix, value) {
    const key = prefix + BigInt(this.lease).toString(16);
    await this.txn([], put(key, value, this.lease)); // A repeated put keeps the create revision.
    const byAge = /** @type {const} */ ({ sort_target: 'Create', sort_order: 'Ascend' });
    for (;;) {
      const { header, kvs } = await this.read({ ...under(prefix), ...byAge, keys_only: true });
      const place = kvs.findIndex((kv) => String(kv.key) === key);
      if (place < 0) throw new Lost();
      if (place === 0) return new Held(this, key, kvs[0].create_revision);
      // A release wakes only the next in line.
      await wait(this, { key: kvs[place - 1].key }, header.revision);
    }
  }
}

class Held {
  /**
   * @param {Session} session
   * @param {string} key
   * @param {string} revision Higher for each holder. Give it to other systems as a fencing token.
   */
  constructor(session, key, revision) {
    this.session = session;
    this.key = key;
    this.revision = revision;
  }

  /**
   * Writes only while the lock is held. A paused program can miss its own deadline.
   * @param {IRequestOp[]} operations
   */
  async write(...operations) {
    const fence = createdAt(this.key, this.revision);
    if (!(await this.session.txn([fence], ...operations))) throw new Lost();
  }
}
