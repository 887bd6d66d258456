// Works while it is the leader, and campaigns again when it no longer is.

import { run } from './cli.js';
import { put } from './connect.js';
import { Session } from './session.js';

/** @type {(session: Session, name: string, candidate: string) => Promise<void>} */
async function lead(session, name, candidate) {
  // An election is a lock whose value names the leader.
  const held = await session.lock(`/examples/leader/${name}/`, candidate);
  console.log(`leading ${held.revision}`);
  try {
    for (;;) {
      // Your work goes here, in short steps. Both calls throw Lost at the deadline.
      await held.write(put(`/examples/work/${name}`, `${candidate} ${held.revision}`));
      await session.sleep(200);
    }
  } finally {
    console.log('stopped'); // Before the session ends, which lets the next leader start.
  }
}

/** @type {(name: string, candidate: string) => Promise<void>} */
async function campaign(name, candidate) {
  for (;;) await Session.run((session) => lead(session, name, candidate));
}

await run({ 'NAME ID': campaign });
