// Registers an instance of a service, or spreads calls over the live instances.

import { connect, run, ttl } from './cli.js';
import { put } from './connect.js';
import { follow, wait } from './follow.js';
import { Session } from './session.js';

/** @type {(name: string, address: string) => Promise<void>} */
async function register(name, address) {
  const key = `/examples/services/${name}/${address}`;
  // A lost lease takes the key with it, so register again with a new lease.
  await Session.forever(connect(), ttl(), async (session) => {
    await session.txn([], put(key, address, session.lease));
    console.log('registered');
    for (;;) {
      const { header, kvs } = await session.read({ key: Buffer.from(key) });
      if (kvs.length === 0) return;
      await wait(session, { key: Buffer.from(key) }, header.revision);
    }
  });
}

/** @param {string} name */
async function call(name) {
  /** @type {string[]} */
  let addresses = [];
  let turn = 0;
  setInterval(async () => {
    // While the cluster is unreachable, the last known instances stay in use.
    if (addresses.length === 0) return;
    const address = addresses[turn++ % addresses.length];
    try {
      console.log('call', JSON.stringify(address)); // Your request goes here.
    } catch (error) {
      console.error('the call failed:', JSON.stringify(String(error)));
    }
  }, 200);

  for await (const { state } of follow(connect(), `/examples/services/${name}/`)) {
    addresses = [...state.values()].sort();
  }
}

await run({ 'register NAME ADDRESS': register, 'call NAME': call });
