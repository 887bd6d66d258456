// Keeps a copy of the settings under a prefix, and prints it after each change.

import { connect, run } from './cli.js';
import { follow } from './follow.js';

/** @param {string} name */
async function show(name) {
  for await (const { state, missed } of follow(connect(), `/examples/config/${name}/`)) {
    // The history was compacted. The settings are current, but earlier ones may be missing.
    if (missed) console.log('missed');
    try {
      // Apply the settings here.
      console.log('config', JSON.stringify(Object.fromEntries(state)));
    } catch (error) {
      console.error('the settings were not applied:', JSON.stringify(String(error)));
    }
  }
}

await run({ NAME: show });
