// Starts clusters of Quorate or etcd on loopback, and `quorate console` in front of them.

import assert from "node:assert/strict";

import { Api } from "./api.ts";
import { PUBLIC_HOST, type Site } from "./browser.ts";
import { certificate } from "./certificates.ts";
import { Program, binaries, eventually, freePort, temporaryDirectory } from "./process.ts";

export interface ClusterOptions {
  product?: "quorate" | "etcd";
  size?: number;
  /** Serve clients with TLS, and demand their certificates. */
  tls?: boolean;
  /** More flags for every member. */
  flags?: string[];
}

export interface Member {
  name: string;
  url: string;
  api: Api;
  program: Program;
}

/** The password of a seeded user. */
export const passwordOf = (user: string): string => `password of ${user.slice(0, 20)}`;

export class Cluster {
  /** A client of the first member. After `enableAuth`, it is logged in as root. */
  api: Api;
  private readonly consoles: Program[] = [];

  private constructor(
    readonly members: Member[],
    private readonly options: ClusterOptions,
  ) {
    this.api = this.member(0).api;
  }

  /** Starts an empty cluster, and waits until every member serves linearizable reads. */
  static async start(options: ClusterOptions = {}): Promise<Cluster> {
    const plans = [];
    for (let number = 1; number <= (options.size ?? 1); number++) {
      plans.push({
        name: `member-${String(number)}`,
        url: `${options.tls ? "https" : "http"}://127.0.0.1:${String(await freePort())}`,
        peer: `http://127.0.0.1:${String(await freePort())}`,
      });
    }
    const initial = plans.map(({ name, peer }) => `${name}=${peer}`).join(",");
    const members = plans.map(({ name, url, peer }) => ({
      name,
      url,
      api: new Api(url, options.tls ? certificate() : undefined),
      program: new Program(binaries[options.product ?? "quorate"](), [
        `--name=${name}`,
        `--data-dir=${temporaryDirectory()}`,
        `--listen-client-urls=${url}`,
        `--advertise-client-urls=${url}`,
        `--listen-peer-urls=${peer}`,
        `--initial-advertise-peer-urls=${peer}`,
        `--initial-cluster=${initial}`,
        ...commonFlags(options),
      ]),
    }));
    for (const { program, api } of members) await program.waitFor(() => api.get("ready"));
    return new Cluster(members, options);
  }

  member(index: number): Member {
    const member = this.members[index];
    assert.ok(member);
    return member;
  }

  /** Waits until a running member is the leader, and returns it. */
  leader(): Promise<Member> {
    type Status = { header: { member_id: string }; leader?: string };
    return eventually(async () => {
      for (const member of this.members.filter(({ program }) => program.isRunning)) {
        const { header, leader } = await member.api.call<Status>("maintenance/status");
        if (leader === header.member_id) return member;
      }
      throw new Error("the cluster has no leader");
    });
  }

  /** Turns authentication on. The user root must exist. */
  async enableAuth(): Promise<void> {
    await this.api.call("auth/enable");
    this.api = await this.api.login("root", passwordOf("root"));
  }

  /** The connection flags of the tools. With TLS, the certificate names `user`, if given. */
  clientFlags(user?: string): string[] {
    const endpoints = `--endpoints=${this.members.map(({ url }) => url).join(",")}`;
    if (!this.options.tls) {
      return user === undefined ? [endpoints] : [endpoints, `--user=${user}:${passwordOf(user)}`];
    }
    const { ca, cert, key } = certificate(user);
    return [endpoints, `--cacert=${ca}`, `--cert=${cert}`, `--key=${key}`];
  }

  /** Starts `quorate console` for all members. */
  async startConsole(options: { user?: string; flags?: string[] } = {}): Promise<Site> {
    const flags = [...this.clientFlags(options.user), ...(options.flags ?? [])];
    const program = new Program(binaries.quorate(), ["console", ...flags]);
    this.consoles.push(program);
    return program.waitFor(() => {
      const [, base, secret] = /(http:\/\/[\d.:]+\/)#secret=(\w+)\s/.exec(program.output) ?? [];
      assert.ok(base && secret, `the console has printed no link:\n${program.output}`);
      return { base, secret };
    });
  }

  async stopConsoles(): Promise<void> {
    await Promise.all(this.consoles.map((program) => program.kill()));
  }

  /** The console that a member serves if it has the flag `--enable-console`. */
  memberConsole(index = 0): Site {
    const base = `${this.member(index).url}/console/`;
    return this.options.tls ? { base, certificate: certificate() } : { base };
  }

  /** Kills the members and the consoles. Fails if one of them has panicked. */
  async stop(): Promise<void> {
    const programs = [...this.consoles, ...this.members.map(({ program }) => program)];
    await Promise.all(programs.map((program) => program.kill()));
    for (const { output } of programs) assert.doesNotMatch(output, /panicked at/);
  }
}

function commonFlags(options: ClusterOptions): string[] {
  const flags = ["--unsafe-no-fsync", "--bcrypt-cost=4", "--auth-token-ttl=3600"];
  flags.push(`--host-whitelist=*,${PUBLIC_HOST}`);
  // A single member starts at once with any timeout. Several members must not lose their leader
  // only because the machine is busy.
  if ((options.size ?? 1) > 1) flags.push("--election-timeout=2000");
  if (options.tls) {
    const { ca, cert, key } = certificate();
    flags.push(`--cert-file=${cert}`, `--key-file=${key}`, `--trusted-ca-file=${ca}`);
    flags.push("--client-cert-auth");
  }
  return [...flags, "--log-level=warn", ...(options.flags ?? [])];
}
