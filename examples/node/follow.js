// Watches that neither hang nor skip a change. etcd3's own watcher can skip events when it
// resumes, so this file uses the plain gRPC stream.

import { PAUSE, under } from './connect.js';

/** @import { Duplex } from 'node:stream' */
/** @import { IKeyValue, IWatchResponse } from 'etcd3' */
/** @import { Etcd } from './connect.js' */
/** @typedef {{ key: Buffer, range_end?: Buffer }} Keys */

const PROBE = 1000; // Milliseconds between two checks that the watch's member still answers.

/**
 * Yields the responses after a revision. Ends at any failure, and throws when the signal aborts.
 * @param {Etcd} etcd
 * @param {Keys} keys
 * @param {string} after
 * @returns {AsyncGenerator<IWatchResponse>}
 */
async function* watch(etcd, keys, after) {
  await etcd.read({ ...keys, count_only: true }); // Renews an expired token, and checks permission.
  const [stream, used] = await etcd.call(async (client) => {
    const opened = await client.watchClient.watch();
    return /** @type {const} */ ([/** @type {Duplex & typeof opened} */ (opened), client]);
  });
  const start_revision = String(BigInt(after) + 1n);
  stream.write({ create_request: { ...keys, start_revision, progress_notify: true } });

  const close = () => {
    stream.destroy(); // First, or etcd3 takes the cancellation for a failure of the member.
    stream.cancel();
  };
  const guard = async () => {
    // A member that is frozen or has no quorum just stays silent, but it fails a read.
    while (etcd.connection.client === used) {
      await etcd.sleep(PROBE);
      if (stream.destroyed) return;
      await etcd.read({ key: keys.key, count_only: true });
    }
  };
  guard().then(close, close);
  try {
    for await (const response of stream) {
      if (!response.created) yield response;
      if (response.canceled) break;
    }
  } catch (error) {
    const { code, message } = /** @type {NodeJS.ErrnoException} */ (error);
    if (code !== 'ERR_STREAM_PREMATURE_CLOSE') console.error(`watching again: ${message}`);
  } finally {
    close();
  }
  await etcd.sleep(PAUSE);
}

/**
 * Returns when the keys may have changed after a revision. The caller reads them again.
 * @type {(etcd: Etcd, keys: Keys, after: string) => Promise<void>}
 */
export async function wait(etcd, keys, after) {
  const responses = watch(etcd, keys, after);
  await responses.next();
  await responses.return(null);
}

/**
 * Yields all keys under a prefix after each change, and whether changes may be missing.
 * @param {Etcd} etcd
 * @param {string} prefix
 */
export async function* follow(etcd, prefix) {
  const name = (/** @type {IKeyValue} */ kv) => String(kv.key).slice(prefix.length);
  for (let missed = false; ; missed = true) {
    const { header, kvs } = await etcd.read(under(prefix));
    const state = new Map(kvs.map((kv) => [name(kv), String(kv.value)]));
    yield { state: new Map(state), missed };

    let revision = header.revision;
    for (let compacted = false; !compacted; ) {
      for await (const response of watch(etcd, under(prefix), revision)) {
        const { events } = response;
        compacted = response.compact_revision !== '0';
        // Only in a progress notification does the header say that nothing older is on its way.
        if (!response.canceled && events.length === 0) revision = response.header.revision;
        for (const [i, { type, kv }] of events.entries()) {
          if (type === 'Delete') state.delete(name(kv));
          else state.set(name(kv), String(kv.value));
          revision = kv.mod_revision;
          // The events of one transaction share a revision, and are shown together.
          if (events[i + 1]?.kv.mod_revision === revision) continue;
          yield { state: new Map(state), missed: false };
        }
      }
    }
  }
}
