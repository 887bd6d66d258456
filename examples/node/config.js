// Keeps a copy of the settings under a prefix, and prints it after each change.

import { run } from './cli.js';
import { Etcd } from './connect.js';
import { follow } from './follow.js';

/** @param {string} name */
async function show(name) {
  for await (const { state, missed } of follow(new Etcd(), `/examples/config/${name}/`)) {
    // The history was compacted. The settings are current, but earlier ones may be missing.
    if (missed) console.log('missed');
    console.log('config', JSON.stringify(Object.fromEntries(state))); // Apply the settings here.
  }
}

await run({ NAME: show });
