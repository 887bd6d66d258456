// Works while it is the leader, and campaigns again when it no longer is.

import { connect, run, ttl } from './cli.js';
import { put } from './connect.js';
import { Session } from './session.js';

/** @type {(session: Session, name: string, candidate: string) => Promise<void>} */
async function lead(session, name, candidate) {
  // An election is a lock whose value names the leader.
  const held = await session.lock(`/examples/leader/${name}/`, candidate);
  console.log(`leading ${held.revision}`);
  try {
    for (;;) {
      // Your work goes here. It must stop when session.signal aborts.
      await held.write(put(`/examples/work/${name}`, `${candidate} ${held.revision}`));
      await session.sleep(200);
    }
  } finally {
    console.log('stopped'); // Before the session ends, which lets the next leader start.
  }
}

/** @type {(name: string, candidate: string) => Promise<void>} */
async function campaign(name, candidate) {
  await Session.forever(connect(), ttl(), (session) => lead(session, name, candidate));
}

await run({ 'NAME ID': campaign });
