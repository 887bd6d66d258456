// What the programs need as commands: arguments, settings, signals and exit codes.

import { constants } from 'node:os';
import { basename } from 'node:path';
import { Connection, Etcd, Refused } from './connect.js';

const stopping = new AbortController();

/** Calls of the result throw after SIGINT or SIGTERM. */
export function connect() {
  const names = ['ENDPOINTS', 'USER', 'CACERT', 'CERT', 'KEY'];
  const [list, user, ca, cert, key] = names.map((name) => process.env[`ETCDCTL_${name}`]);
  const endpoints = (list || '127.0.0.1:2379').trim().split(/ *, */);
  return new Etcd(new Connection(endpoints, { user, ca, cert, key }), stopping.signal);
}

export function ttl() {
  const seconds = process.env.LEASE_TTL || '10';
  if (/^[1-9]\d{0,5}$/.test(seconds)) return Number(seconds);
  throw new Refused('LEASE_TTL must be from 1 to 999999 seconds, such as 10');
}

/**
 * Runs the command whose usage, such as "put NAME VALUE", matches the arguments.
 * @param {Record<string, (...args: string[]) => Promise<void>>} commands
 */
export async function run(commands) {
  for (const signal of /** @type {const} */ (['SIGINT', 'SIGTERM'])) {
    process.on(signal, () => {
      process.exitCode = 128 + constants.signals[signal];
      stopping.abort(); // Calls now throw, and the sessions revoke their leases.
      process.removeAllListeners('SIGINT'); // A further Ctrl-C ends the program at once.
    });
  }
  const args = process.argv.slice(2);
  for (const [usage, command] of Object.entries(commands)) {
    const words = usage.split(' ');
    const verbs = words.filter((word) => word === word.toLowerCase());
    if (args.length !== words.length || verbs.some((verb, i) => verb !== args[i])) continue;
    try {
      await command(...args.slice(verbs.length));
    } catch (error) {
      if (error instanceof Refused) {
        console.error(error.message);
        process.exitCode = 1;
      } else if (!stopping.signal.aborted) throw error;
    }
    process.exit();
  }
  const usages = Object.keys(commands).map((usage) => `${basename(process.argv[1])} ${usage}`);
  console.error(`usage: ${usages.join(' | ')}`);
  process.exit(2);
}
