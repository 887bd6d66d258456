// Adds one to a counter while it holds a lock.

import { connect, run, ttl } from './cli.js';
import { put, Refused } from './connect.js';
import { Session } from './session.js';

/** @type {(name: string, holder: string) => Promise<void>} */
async function increment(name, holder) {
  const counter = `/examples/data/${name}`;
  // The end of the session releases the lock.
  const finished = await Session.run(connect(), ttl(), async (session) => {
    const held = await session.lock(`/examples/lock/${name}/`, holder);
    console.log(`locked ${held.revision}`);

    const { kvs } = await session.read({ key: Buffer.from(counter) });
    const count = parseInt(String(kvs[0]?.value ?? 0)) + 1;
    if (Number.isNaN(count)) {
      throw new Refused(`${counter} does not start with a number; delete it`);
    }
    await session.sleep(200); // Your work goes here. It must stop when session.signal aborts.

    await held.write(put(counter, `${count} ${holder} ${held.revision}`));
    console.log(`wrote ${count}`);
  });
  if (!finished) {
    // If only the answer to the write was lost, the write has still happened.
    console.log('lost');
    process.exitCode = 1;
  }
}

await run({ 'NAME ID': increment });
