// A lease with its own deadline, and a lock on top. etcd3's own lease reports a loss only after
// twice the TTL, and its lock does not wait.

import { createdAt, Etcd, Lost, put, Refused, TIMEOUT, under } from './connect.js';
import { wait } from './follow.js';

/** @import { Etcd3, IRequestOp } from 'etcd3' */

/**
 * Its methods throw Lost once the lease may have ended. The deadline is the TTL after the last
 * confirmed renewal was *sent*. The cluster counts from a later moment, so this program gives up
 * before another can take over.
 */
export class Session extends Etcd {
  lease = '0';

  /**
   * Runs a function with a new lease, and revokes the lease afterwards.
   * @param {(session: Session) => Promise<void>} work
   * @returns {Promise<boolean>} false if the lease was lost
   */
  static async run(work) {
    const TTL = Number(process.env.LEASE_TTL || 10);
    if (!Number.isInteger(TTL) || TTL <= 0) {
      throw new Refused('LEASE_TTL must be a positive number of seconds, such as 10');
    }
    const session = new Session();
    await session.#extend((client) => client.leaseClient.leaseGrant({ TTL }));
    session.#renew((TTL * 1000) / 3).catch(() => (session.deadline = 0));
    try {
      await work(session);
      return true;
    } catch (error) {
      if (error instanceof Lost) return false;
      throw error;
    } finally {
      session.signal = AbortSignal.abort(new Lost());
      // This also runs while the program stops. If no member answers, the lease expires by itself.
      await new Etcd(performance.now() + 2 * TIMEOUT, new AbortController().signal)
        .call((client) => client.leaseClient.leaseRevoke({ ID: session.lease }))
        .catch(() => {});
    }
  }

  /** @param {(client: Etcd3) => Promise<{ ID: string, TTL: string }>} request */
  async #extend(request) {
    const { ID, TTL, sent } = await this.call(async (client) => {
      const sent = performance.now();
      return { ...(await request(client)), sent };
    });
    if (Number(TTL) <= 0) throw new Lost();
    this.lease = ID;
    this.deadline = sent + Number(TTL) * 1000;
  }

  /** @param {number} interval */
  async #renew(interval) {
    for (;;) {
      await this.sleep(interval);
      await this.#extend(async (client) => {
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
