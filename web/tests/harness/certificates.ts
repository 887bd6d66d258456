// Issues the certificates of the tests with openssl.

import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import { join } from "node:path";

import { temporaryDirectory } from "./process.ts";

/** The paths of a certificate, its private key, and the certificate of its authority. */
export interface Certificate {
  cert: string;
  key: string;
  ca: string;
}

let directory: string | undefined;

function issue(name: string, subject: string, args: string[]): Certificate {
  directory ??= temporaryDirectory();
  const [cert, key] = [join(directory, `${name}.crt`), join(directory, `${name}.key`)];
  if (!existsSync(cert)) {
    const request = "req -x509 -days 90 -nodes -newkey ec -pkeyopt ec_paramgen_curve:prime256v1";
    const words = [...request.split(" "), "-subj", subject, "-out", cert, "-keyout", key, ...args];
    execFileSync("openssl", words, { stdio: "pipe" });
  }
  return { cert, key, ca: join(directory, "ca.crt") };
}

/** A certificate for 127.0.0.1 that serves both servers and clients. Without `user`, it has no CN. */
export function certificate(user?: string): Certificate {
  const authority = issue("ca", "/CN=Test CA", []);
  const extensions = [
    "basicConstraints=critical,CA:FALSE",
    "extendedKeyUsage=serverAuth,clientAuth",
    "subjectAltName=IP:127.0.0.1",
  ].flatMap((extension) => ["-addext", extension]);
  const subject = user === undefined ? "/O=Tests" : `/O=Tests/CN=${user}`;
  const signer = ["-CA", authority.cert, "-CAkey", authority.key];
  return issue(`user-${user ?? ""}`, subject, [...signer, ...extensions]);
}
