// Executes a plan in guarded transactions, and records the outcome for every key.
//
// Each key is handled atomically: a rename puts the new key and deletes the old one in the same
// transaction. A key that differs from the preview is skipped. A write is never repeated after an
// error that leaves its outcome open.

import { isRejection, toApiError } from "../../api/error.ts";
import { equalBytes, prefixRange } from "../../lib/bytes.ts";
import { type Key, keyBytes, toKey } from "../key.ts";
import { exceededLimit, isLeaseMissing } from "../store.ts";
import type { Entry, KeyGuard, Span, Store, Write } from "../store.ts";
import { batchLength, type Plan, type Step } from "./plan.ts";
import { listAll } from "./preview.ts";
import { entryPages } from "./values.ts";

/** The default of `--max-txn-ops` is 128, and a key takes up to two comparisons and operations. */
const BATCH_KEYS_MAX = 64;
/** A third of the default of `--max-request-bytes`. */
const BATCH_BYTES_MAX = 512 * 1024;

/** How often a deletion lists its keys to find spans that it can delete at once. */
const LISTINGS_MAX = 3;

export type Outcome = "done" | "changed" | "too large" | "lease ended" | "unknown";

export interface Report {
  steps: Step[];
  /** A step without an outcome was not started. Empty if the whole prefix was deleted at once. */
  outcomes: Map<Step, Outcome>;
  counts: Record<Outcome, number>;
  total: number;
  /** The revision of the first transaction that has changed keys. */
  firstRevision?: number;
  /** The error that ended the run, or else the limit for which a key was too large. */
  error?: unknown;
}

export interface Options {
  /** Stops the run between two transactions. */
  signal: AbortSignal;
  onProgress: (report: Report) => void;
}

class Run {
  readonly report: Report;
  private keysMax = BATCH_KEYS_MAX;
  private bytesMax = BATCH_BYTES_MAX;
  private sources = new Map<Key, Entry | undefined>();

  constructor(
    private readonly store: Store,
    private readonly plan: Plan,
    private readonly options: Options,
  ) {
    const steps = plan.operation === "delete" ? [] : plan.steps;
    const total = plan.operation === "delete" ? plan.total : steps.length;
    const counts = { done: 0, changed: 0, "too large": 0, "lease ended": 0, unknown: 0 };
    this.report = { steps, outcomes: new Map(), counts, total };
  }

  /**
   * Deletes the keys that are not newer than the preview in one transaction, so that the history
   * has one change to undo. Only if that fails, it deletes them in batches.
   */
  async deletePrefix(): Promise<void> {
    const { source: prefix, revision } = this.plan;
    const { key, range_end } = prefixRange(keyBytes(prefix));
    if (await this.deleteSpans([{ from: toKey(key), to: toKey(range_end) }], [])) return;
    const isNewer = (step: Step) => step.sourceRevision > revision;
    let older: Step[] = [];
    for (let listings = 0; listings < LISTINGS_MAX; listings++) {
      const { keys } = await listAll(this.store, prefix, 0, this.options.signal);
      const steps = keys.map(({ key, modRevision }) => ({
        source: key,
        sourceRevision: modRevision,
      }));
      Object.assign(this.report, { steps, total: steps.length, outcomes: new Map() });
      this.report.counts.changed = 0;
      this.record(steps.filter(isNewer), "changed");
      older = steps.filter((step) => !isNewer(step));
      if (!older.length || (await this.deleteSpans(spansOf(steps, isNewer), older))) return;
    }
    await this.applyAll(older);
  }

  /** Returns false if a key of the spans is newer than the preview, or if they exceed a limit. */
  private async deleteSpans(spans: Span[], steps: Step[]): Promise<boolean> {
    const { report } = this;
    const { counts } = report;
    const guards = spans.map((span) => ({ ...span, revisionMax: this.plan.revision }));
    const writes = spans.map((span) => ({ deleteSpan: span }));
    const result = await this.store.commit(guards, writes).catch((error: unknown) => {
      if (exceededLimit(error)) return undefined;
      if (isRejection(error)) throw error;
      this.record(steps, "unknown");
      counts.unknown = report.total - counts.changed;
      throw error;
    });
    if (!result) return false;
    this.record(steps, "done");
    // Others may have deleted some of the keys meanwhile.
    counts.done = result.deleted;
    report.total = counts.done + counts.changed;
    report.firstRevision = result.revision;
    return true;
  }

  async transfer(): Promise<void> {
    const items = this.plan.steps.map((step) => ({ key: step.source, step }));
    for await (const page of entryPages(this.store, items, 0, this.options.signal)) {
      this.sources = new Map(page.map(([{ key }, entry]) => [key, entry]));
      const window = page.map(([{ step }]) => step);
      const isSame = (step: Step) =>
        this.sources.get(step.source)?.modRevision === step.sourceRevision;
      this.record(
        window.filter((step) => !isSame(step)),
        "changed",
      );
      await this.applyAll(window.filter(isSame));
    }
  }

  private size(step: Step): number {
    const names = step.source.length + (step.target?.key.length ?? 0);
    return 2 * names + (this.newValue(step)?.length ?? 0);
  }

  private newValue(step: Step): Uint8Array | undefined {
    return (step.put ?? this.sources.get(step.source))?.value;
  }

  async applyAll(steps: Step[]): Promise<void> {
    for (let at = 0; at < steps.length && !this.options.signal.aborted;) {
      const next = steps.slice(at, at + this.keysMax);
      const length = batchLength(next, (step) => this.size(step), this.bytesMax);
      await this.apply(next.slice(0, length));
      at += length;
    }
  }

  /** Commits a batch. If a guard fails or a limit is exceeded, its halves are tried separately. */
  private async apply(batch: Step[]): Promise<void> {
    const half = Math.ceil(batch.length / 2);
    const applyHalves = async () => {
      await this.applyAll(batch.slice(0, half));
      await this.applyAll(batch.slice(half));
    };
    const writes = batch.flatMap((step) =>
      writesOf(this.plan, step, this.sources.get(step.source)),
    );
    try {
      const result = await this.store.commit(batch.flatMap(guards), writes);
      this.report.firstRevision ??= result?.revision;
      if (result) return this.record(batch, "done");
      if (batch.length === 1) return this.record(batch, "changed");
    } catch (error) {
      if (isLeaseMissing(error)) {
        return batch.length === 1 ? this.record(batch, "lease ended") : applyHalves();
      }
      const limit = exceededLimit(error);
      if (limit === undefined && !isRejection(error)) await this.recordFailed(batch, error);
      if (limit === "bytes" && batch.length === 1) {
        this.report.error = error;
        return this.record(batch, "too large");
      }
      if (limit === undefined || batch.length === 1) throw error;
      if (limit === "operations") this.keysMax = half;
      else this.bytesMax = batch.reduce((sum, step) => sum + this.size(step), 0) / 2;
    }
    await applyHalves();
  }

  /**
   * Records a batch that may have been applied despite its error. A full database gives the same
   * answer whether it has applied the batch or not, so the new keys are read.
   */
  private async recordFailed(batch: Step[], error: unknown): Promise<void> {
    const targets = batch.map(({ source, target }) => target?.key ?? source);
    const canTell = toApiError(error).kind === "full";
    const entries = canTell && (await this.store.read(targets).catch(() => undefined));
    if (!entries) return this.record(batch, "unknown");
    const isUnchanged = ({ sourceRevision, target }: Step, index: number) =>
      (entries[index]?.modRevision ?? 0) === (target?.revision ?? sourceRevision);
    if (batch.every(isUnchanged)) return;
    const isWritten = (step: Step, index: number) => {
      const [value, entry] = [this.newValue(step), entries[index]];
      if (!value) return !entry;
      return entry && !isUnchanged(step, index) && equalBytes(value, entry.value);
    };
    this.record(batch, batch.every(isWritten) ? "done" : "unknown");
  }

  private record(steps: Step[], outcome: Outcome): void {
    for (const step of steps) this.report.outcomes.set(step, outcome);
    this.report.counts[outcome] += steps.length;
    this.options.onProgress(this.report);
  }
}

/** The runs of keys between those that are kept. A span ends at its last key, so new keys follow it. */
function spansOf(steps: Step[], isKept: (step: Step) => boolean): Span[] {
  const spans: Span[] = [];
  let open: Span | undefined;
  for (const step of steps) {
    const to = `${step.source}\0`;
    if (isKept(step)) open = undefined;
    else if (open) open.to = to;
    else spans.push((open = { from: step.source, to }));
  }
  return spans;
}

export function guards({ source, sourceRevision, target }: Step): KeyGuard[] {
  return [{ key: source, revision: sourceRevision }, ...(target ? [target] : [])];
}

/** `entry` is the source of the step. Only a copy or a rename needs it. */
export function writesOf(plan: Plan, step: Step, entry: Entry | undefined): Write[] {
  if (step.put) return [{ put: step.source, ...step.put }];
  const deletion: Write = { delete: step.source };
  if (step.target === undefined) return [deletion];
  if (entry === undefined) throw new Error("A key was not read before it was copied.");
  const put = {
    put: step.target.key,
    value: entry.value,
    lease: plan.dropsLeases ? 0n : entry.lease,
  };
  return plan.operation === "rename" ? [put, deletion] : [put];
}

export function notStarted({ total, counts }: Report): number {
  return Object.values(counts).reduce((left, count) => left - count, total);
}

/** Never rejects: an error is part of the report. */
export async function run(store: Store, plan: Plan, options: Options): Promise<Report> {
  const execution = new Run(store, plan, options);
  try {
    if (plan.operation === "delete") await execution.deletePrefix();
    else if (plan.operation === "copy" || plan.operation === "rename") await execution.transfer();
    else await execution.applyAll(plan.steps);
  } catch (error) {
    const isStop = error instanceof Error && error.name === "AbortError";
    if (!isStop) execution.report.error = error;
  }
  return execution.report;
}
