// Starts and stops the programs that the tests need, and finds ports and directories for them.

import { type ChildProcessWithoutNullStreams, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { existsSync, mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { delimiter, join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

/** The root of the repository. */
export const ROOT = fileURLToPath(new URL("../../..", import.meta.url));

/** How long anything may take before it counts as hanging. This is not a performance target. */
export const PATIENCE_MS = Number(process.env.TEST_TIMEOUT_MS ?? 60_000);

/** The pause between two attempts grows, so that a long wait takes little CPU time. */
const POLL_MS = { first: 30, max: 300 };
const OUTPUT_CHARS_MAX = 100_000;

/** These ports are below the range from which the kernel picks those of outgoing connections. */
const PORTS = { first: 12_000, end: 20_000 };

const running = new Set<Program>();
const usedPorts = new Set<number>();
let scratch: string | undefined;

process.on("exit", () => {
  for (const program of running) void program.kill();
  if (scratch !== undefined) rmSync(scratch, { recursive: true, force: true, maxRetries: 5 });
});
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));

/** A child process. It is killed at the latest when this process exits. */
export class Program {
  /** The end of its standard output and standard error. */
  output = "";
  private readonly child: ChildProcessWithoutNullStreams;
  private readonly closed: Promise<void>;

  constructor(path: string, args: string[]) {
    // Variables such as ETCDCTL_ENDPOINTS or a proxy must not redirect the program.
    this.child = spawn(path, args, { env: { PATH: process.env.PATH } });
    running.add(this);
    for (const stream of [this.child.stdout, this.child.stderr]) {
      stream.setEncoding("utf8").on("data", (text: string) => {
        this.output = (this.output + text).slice(-OUTPUT_CHARS_MAX);
      });
    }
    this.child.on("error", (error) => (this.output += error.message));
    this.closed = new Promise((done) => {
      this.child.on("close", () => {
        running.delete(this);
        done();
      });
    });
  }

  /** Starts another process with the same arguments. */
  startAgain(): Program {
    return new Program(this.child.spawnfile, this.child.spawnargs.slice(1));
  }

  get isRunning(): boolean {
    return running.has(this);
  }

  /** Polls `check` until it succeeds. Fails with the program's output if the program exits. */
  async waitFor<T>(check: () => Promise<T> | T): Promise<T> {
    const result = await eventually(async () => this.isRunning && { value: await check() });
    if (result) return result.value;
    throw new Error(`${this.child.spawnargs.join(" ")} has exited:\n${this.output}`);
  }

  /** Waits for the program to exit by itself, and returns its exit code. */
  async exitCode(): Promise<number | null> {
    await this.closed;
    return this.child.exitCode;
  }

  /** Makes the program hang, with its connections open, or lets it continue. */
  setFrozen(isFrozen: boolean): void {
    this.child.kill(isFrozen ? "SIGSTOP" : "SIGCONT");
  }

  kill(): Promise<void> {
    this.child.kill("SIGKILL");
    return this.closed;
  }
}

export async function killAll(): Promise<void> {
  await Promise.all([...running].map((program) => program.kill()));
}

/** Repeats `check` until it no longer throws, and returns its result. */
export async function eventually<T>(check: () => Promise<T> | T): Promise<T> {
  const deadline = performance.now() + PATIENCE_MS;
  for (let pause = POLL_MS.first; ; pause = Math.min(1.5 * pause, POLL_MS.max)) {
    try {
      return await check();
    } catch (error) {
      if (performance.now() > deadline) throw error;
    }
    await sleep(pause);
  }
}

/** Creates a directory that is deleted when this process exits. */
export function temporaryDirectory(): string {
  scratch ??= mkdtempSync(join(tmpdir(), "quorate-web-"));
  return mkdtempSync(join(scratch, "d"));
}

export async function freePort(): Promise<number> {
  return eventually(async () => {
    const port = randomInt(PORTS.first, PORTS.end);
    if (usedPorts.has(port)) throw new Error("no free port");
    usedPorts.add(port);
    await new Promise((done, fail) => {
      const server = createServer().on("error", fail);
      server.listen(port, "127.0.0.1", () => server.close(done));
    });
    return port;
  });
}

function required(variable: string, candidates: string[], remedy: string): string {
  const given = process.env[variable];
  const found = (given ? [resolve(given)] : candidates).find((path) => existsSync(path));
  if (found !== undefined) return found;
  throw new Error(given ? `${variable}: ${given} does not exist` : `${remedy}, or set ${variable}`);
}

function onPath(names: string[], more: string[] = []): string[] {
  const directories = [...(process.env.PATH ?? "").split(delimiter), ...more];
  return names.flatMap((name) => directories.map((directory) => join(directory, name)));
}

export const binaries = {
  quorate: () =>
    required("QUORATE_BIN", [join(ROOT, "target/release/quorate")], "run `cargo build --release`"),
  etcd: () =>
    required("ETCD_BIN", [join(ROOT, "compat/bin/etcd")], "run `go run ./cmd/prepare` in compat/"),
  nginx: () => required("NGINX_BIN", onPath(["nginx"], ["/usr/sbin"]), "install nginx"),
  // The headless shell has the same engine, and needs less CPU time.
  chromium: () =>
    required("CHROMIUM_BIN", onPath(["chromium-headless-shell", "chromium"]), "install chromium"),
  firefox: () => required("FIREFOX_BIN", onPath(["firefox-esr", "firefox"]), "install firefox-esr"),
};
