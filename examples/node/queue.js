// A queue that loses no element.

import { connect, run, ttl } from './cli.js';
import { createdAt, PAUSE, put, remove, under } from './connect.js';
import { wait } from './follow.js';
import { Session } from './session.js';

const ATTEMPTS_MAX = 5; // The pauses between them last 2, 4, 8 and 16 seconds.
const ERROR_MAX = 500; // Characters of an error that are stored.
const ROOM = 4096; // Bytes for that error, and for the rest of a worker's transaction.

/** @type {(session: Session, id: string, value: string) => Promise<void>} */
// eslint-disable-next-line no-unused-vars
async function handle(session, id, value) {
  await session.sleep(100); // Your work goes here. It must stop when session.signal aborts.
}

/** @type {(name: string, id: string, value: string) => Promise<void>} */
async function store(name, id, value) {
  const keys = ['items', 'done', 'failed'].map((kind) => `/examples/queue/${name}/${kind}/${id}`);
  // If one of the keys exists, the element was stored before. The last key never exists. It makes
  // this request larger than any of a worker, so the cluster refuses what could not be finished.
  const absent = [...keys, keys[0].repeat(3) + ' '.repeat(ROOM)].map((key) => createdAt(key, '0'));
  await connect().txn(absent, put(keys[0], value));
  console.log('stored');
}

/** @type {(session: Session, queue: string, id: Buffer) => Promise<void>} */
async function attempt(session, queue, id) {
  const kinds = ['items', 'claims', 'attempts', 'done', 'failed', 'errors'];
  const keys = kinds.map((kind) => Buffer.concat([Buffer.from(`${queue}${kind}/`), id]));
  const [item, claim, attempts, done, failed, errors] = keys;
  const [kv] = (await session.read({ key: item })).kvs;
  if (!kv) return;
  const number = (parseInt(String((await session.read({ key: attempts })).kvs[0]?.value)) || 0) + 1;
  const [me, shown] = [BigInt(session.lease).toString(16), JSON.stringify(String(id))];
  const free = [createdAt(item, kv.create_revision), createdAt(claim, '0')];
  /** @type {import('etcd3').ICompare[]} */
  const mine = [{ key: claim, target: 'Value', value: Buffer.from(me) }];
  try {
    // The element stays in the queue. The attempt is counted first, in case it kills the worker.
    const take = [put(claim, me, session.lease), put(attempts, `${number}`)];
    if (!(await session.txn(free, ...take)) && !(await session.txn(mine))) return;
    let error = 'its workers crashed or were cut off';
    if (number <= ATTEMPTS_MAX) {
      try {
        await handle(session, String(id), String(kv.value));
        error = '';
      } catch (cause) {
        session.signal.throwIfAborted();
        error = String(cause).slice(0, ERROR_MAX) || 'no message';
        console.error(`attempt ${number} at ${shown} failed: ${JSON.stringify(error)}`);
      }
    }
    if (error && number < ATTEMPTS_MAX) {
      // The claim moves to a lease that nobody renews, and so ends after the pause.
      const pause = await session.call((c) => c.leaseClient.leaseGrant({ TTL: 2 ** number }));
      await session.txn(mine, put(claim, '', pause.ID));
      return await session.sleep(PAUSE);
    }
    const result = error ? [put(failed, kv.value), put(errors, error)] : [put(done, kv.value)];
    if (await session.txn(mine, remove(item), remove(claim), remove(attempts), ...result)) {
      console.log(error ? 'failed' : 'done', shown);
    }
  } catch (cause) {
    // A clean stop is no attempt.
    await session.briefly().txn(mine, put(attempts, `${number - 1}`)).catch(() => {});
    throw cause;
  }
}

/** @type {(session: Session, queue: string) => Promise<void>} */
async function work(session, queue) {
  const [items, claims] = [under(`${queue}items/`), under(`${queue}claims/`)];
  const byAge = /** @type {const} */ ({ sort_target: 'Create', sort_order: 'Ascend' });
  for (;;) {
    const { header, kvs } = await session.read(claims);
    // A claim of this session is left from a request whose answer was lost, and is used again.
    const others = kvs.filter((kv) => kv.lease !== session.lease);
    const taken = new Set(others.map((kv) => kv.key.toString('hex', claims.key.length)));
    const all = await session.read({ ...items, ...byAge, keys_only: true, limit: taken.size + 1 });
    const ids = all.kvs.map((kv) => kv.key.subarray(items.key.length));
    const id = ids.find((id) => !taken.has(id.toString('hex')));
    await (id ? attempt(session, queue, id) : wait(session, under(queue), header.revision));
  }
}

/** @param {string} name */
async function serve(name) {
  await Session.forever(connect(), ttl(), (session) => work(session, `/examples/queue/${name}/`));
}

await run({ 'put NAME ID VALUE': store, 'work NAME': serve });
