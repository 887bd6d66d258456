// A queue that loses no element.

import { run } from './cli.js';
import { createdAt, Etcd, put, remove, under } from './connect.js';
import { wait } from './follow.js';
import { Session } from './session.js';

/** @type {(name: string, id: string, value: string) => Promise<void>} */
async function store(name, id, value) {
  const [item, done] = ['items', 'done'].map((kind) => `/examples/queue/${name}/${kind}/${id}`);
  // If either key exists, an earlier attempt has stored the element.
  await new Etcd().txn([createdAt(item, '0'), createdAt(done, '0')], put(item, value));
  console.log('stored');
}

/** @type {(session: Session, queue: string) => Promise<void>} */
async function workOnce(session, queue) {
  const [items, claims] = [`${queue}items/`, `${queue}claims/`];
  const me = BigInt(session.lease).toString(16);
  const { header, kvs } = await session.read(under(claims));
  // A claim of this session is left from a request whose answer was lost, and is used again.
  const taken = new Set(kvs.filter((kv) => kv.lease !== session.lease).map((kv) => String(kv.key)));
  const byAge = /** @type {const} */ ({ sort_target: 'Create', sort_order: 'Ascend' });
  const oldest = await session.read({ ...under(items), ...byAge, limit: taken.size + 1 });
  for (const kv of oldest.kvs) {
    const id = String(kv.key).slice(items.length);
    const [item, claim] = [items + id, claims + id];
    if (taken.has(claim)) continue;

    // The element stays in the queue. If this worker dies, only its claim disappears.
    const unclaimed = [createdAt(item, kv.create_revision), createdAt(claim, '0')];
    /** @type {import('etcd3').ICompare[]} */
    const mine = [{ key: Buffer.from(claim), target: 'Value', value: Buffer.from(me) }];
    const claimed = await session.txn(unclaimed, put(claim, me, session.lease));
    if (!claimed && !(await session.txn(mine))) return;

    await session.sleep(100); // Your work goes here. After a crash, another worker repeats it.
    const result = put(`${queue}done/${id}`, kv.value);
    if (await session.txn(mine, remove(item), remove(claim), result)) {
      console.log('done', JSON.stringify(id));
    }
    return;
  }
  await wait(session, under(queue), header.revision);
}

/** @param {string} name */
async function work(name) {
  for (;;) {
    await Session.run(async (session) => {
      for (;;) await workOnce(session, `/examples/queue/${name}/`);
    });
  }
}

await run({ 'put NAME ID VALUE': store, 'work NAME': work });
