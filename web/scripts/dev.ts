// The development server. It bundles the console on each load of the page, and forwards the API
// calls to a member that serves plain HTTP.
import { createServer, request, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { extname } from "node:path";
import { pipeline } from "node:stream";
import { parseArgs } from "node:util";
import { bundle } from "./bundle.ts";

const POLICY =
  "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; " +
  "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

const TYPES: Record<string, string> = {
  ".html": "text/html; charset=utf-8",
  ".js": "text/javascript",
  ".css": "text/css",
  ".svg": "image/svg+xml",
  ".json": "application/json",
};

const { values: options } = parseArgs({
  options: { member: { type: "string" }, port: { type: "string", default: "0" } },
});
if (!options.member) {
  console.error("name a member, as in: npm run dev -- --member http://127.0.0.1:2379");
  process.exit(2);
}
const member = new URL(options.member);
let files = new Map<string, string>();

async function serveFile(path: string, response: ServerResponse) {
  if (path === "/") {
    ({ files } = await bundle({ minify: false }));
    files.set("config.json", JSON.stringify({ mode: "member", read_only: false }));
  }
  const name = path.slice(1) || "index.html";
  const content = files.get(name);
  const type = TYPES[extname(name)] ?? "text/plain";
  response.writeHead(content === undefined ? 404 : 200, { "Content-Type": type }).end(content);
}

function forward(path: string, incoming: IncomingMessage, response: ServerResponse) {
  const { authorization } = incoming.headers;
  const headers = { "Content-Type": "application/json", ...(authorization && { authorization }) };
  const outgoing = request(new URL(path, member), { method: "POST", headers }, (answer) => {
    response.writeHead(answer.statusCode ?? 502, { "Content-Type": "application/json" });
    pipeline(answer, response, () => undefined);
  });
  outgoing.on("error", () => response.destroy());
  response.on("close", () => outgoing.destroy());
  incoming.pipe(outgoing);
}

const server = createServer((incoming, response) => {
  const path = incoming.url?.replace("?slash.js", "slash.js").split("?")[0] ?? "/";
  response.setHeader("Content-Security-Policy", POLICY);
  // The Host header stops DNS rebinding, and the custom header stops other sites' forms.
  const isLocal = /^(127\.0\.0\.1|localhost):\d+$/.test(incoming.headers.host ?? "");
  const isCall = /^\/(v3|quorate)\//.test(path);
  if (!isLocal || (isCall && !incoming.headers["x-console-session"])) response.writeHead(403).end();
  else if (isCall) forward(path, incoming, response);
  else serveFile(path, response).catch((error) => response.writeHead(500).end(String(error)));
});
server.listen(Number(options.port), "127.0.0.1", () => {
  console.log(`http://127.0.0.1:${(server.address() as AddressInfo).port}/`);
});
