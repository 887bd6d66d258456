// Describes the continuous backup for its figure.
import type { BackupState, Finding } from "../api/index.ts";
import { formatDuration } from "../lib/format.ts";

export interface BackupSummary {
  /** The names of the members that upload. */
  uploaders: string[];
  state: string;
  /** 0 if nothing is known to be restorable. */
  revision: number;
  /** Seconds since the Unix epoch, or 0 for never. */
  verifiedAt: number;
  /** The newest revision that the last verification compared, or 0 if that is unknown. */
  verifiedRevision: number;
  isDamaged: boolean;
}

/** Returns undefined if no member reports a backup. */
export function summarizeBackup(
  members: { name: string; backup?: BackupState }[],
  findings: Finding[],
): BackupSummary | undefined {
  const all = members.flatMap(({ name, backup }) => (backup ? [{ name, ...backup }] : []));
  const uploaders = all.filter((member) => member.is_uploading);
  // Without an uploader, the member that has waited longest describes the backup.
  const [source] = (uploaders.length ? uploaders : all).toSorted((a, b) => b.lag_ms - a.lag_ms);
  if (!source) return undefined;
  const isDamaged = findings.some(({ kind }) => kind === "backup-damaged");
  const revision = isDamaged ? 0 : source.restorable_revision;
  // Whole seconds keep the figure from changing with every poll.
  const lag = formatDuration(Math.ceil(source.lag_ms / 1000) * 1000);
  const restorable = source.lag_ms ? `${lag} behind` : "Up to date";
  const unrestorable = isDamaged ? "Damaged" : "Not restorable";
  const verifier = all.reduce((a, b) => (b.verified_at > a.verified_at ? b : a));
  return {
    uploaders: uploaders.map(({ name }) => name),
    state: revision ? restorable : unrestorable,
    revision,
    verifiedAt: verifier.verified_at,
    verifiedRevision: verifier.verified_revision,
    isDamaged,
  };
}
