// Prints how long the first page takes to become usable, and how much it transfers.

import { closeBrowser } from "./harness/browser.ts";
import { Cluster } from "./harness/cluster.ts";
import { seed } from "./harness/seed.ts";
import { firstVisit } from "./harness/transfer.ts";

const VISITS = 15;
/** Opening a window and closing the previous one keep the browser busy for a while. */
const IDLE_MS = 1000;

const cluster = await Cluster.start({ size: 3, flags: ["--enable-console"] });
await seed(cluster.api);
const visits = [];
while (visits.length < VISITS) visits.push(await firstVisit(cluster.memberConsole(), IDLE_MS));
const times = visits.map(({ usableMs }) => Math.round(usableMs)).sort((a, b) => a - b);
const kilobytes = Math.round(Math.max(...visits.map(({ bytes }) => bytes)) / 1000);
console.log(`three members, ${VISITS} visits with an empty cache`);
console.log(`usable after ${times[VISITS >> 1]} ms (median; ${times[0]} to ${times.at(-1)} ms)`);
console.log(`${kilobytes} KB transferred`);
await closeBrowser();
await cluster.stop();
