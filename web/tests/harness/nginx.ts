// Puts a real nginx in front of consoles.
import { existsSync, writeFileSync } from "node:fs";
import assert from "node:assert/strict";
import { join } from "node:path";
import { PUBLIC_HOST } from "./browser.ts";
import { certificate } from "./certificates.ts";
import { Program, binaries, freePort, temporaryDirectory } from "./process.ts";

/** Serves the `location` blocks until the tests end, and returns the two origins. */
export async function startNginx(locations: string): Promise<{ http: string; https: string }> {
  const [directory, plain, secure] = [temporaryDirectory(), await freePort(), await freePort()];
  const { cert, key } = certificate();
  const modules = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
  writeFileSync(
    join(directory, "nginx.conf"),
    `daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
    http {
      access_log off; ${modules.map((name) => `${name}_temp_path ${name};`).join(" ")}
      server {
        listen 127.0.0.1:${plain}; listen 127.0.0.1:${secure} ssl;
        ssl_certificate ${cert}; ssl_certificate_key ${key};
        ${locations}
      }
    }`,
  );
  const nginx = new Program(binaries.nginx(), ["-p", directory, "-c", "nginx.conf"]);
  await nginx.waitFor(() => assert.ok(existsSync(join(directory, "nginx.pid"))));
  return { http: `http://${PUBLIC_HOST}:${plain}`, https: `https://${PUBLIC_HOST}:${secure}` };
}
