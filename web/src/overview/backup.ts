// Derives the state of the continuous backup, by the rules of `ctl cluster status`.
import type { BackupState } from "../api/index.ts";
import { formatDuration } from "../lib/format.ts";

/** A larger lag is a problem. The alert `quorateBackupBehind` has the same limit. */
const MAX_LAG_MS = 60_000;

export interface BackupSummary {
  /** The names of the members that upload. */
  uploaders: string[];
  lagMs: number;
  /** 0 if nothing is known to be restorable. */
  revision: number;
  /** Seconds since the Unix epoch, or 0 for never. */
  verifiedAt: number;
  problems: string[];
}

/** Returns undefined if no member reports a backup. */
export function summarizeBackup(
  members: { name: string; backup?: BackupState }[],
): BackupSummary | undefined {
  const all = members.flatMap(({ name, backup }) => (backup ? [{ name, ...backup }] : []));
  const uploaders = all.filter((member) => member.is_uploading);
  // Without an uploader, the member that has waited longest describes the backup.
  const [source] = (uploaders.length ? uploaders : all).toSorted((a, b) => b.lag_ms - a.lag_ms);
  if (!source) return undefined;
  const problems = [...new Set(all.flatMap(({ failing }) => failing))].map((activity) => {
    const names = all.filter(({ failing }) => failing.includes(activity)).map(({ name }) => name);
    const log = names.length > 1 ? "each member's log" : "the member's log";
    return `${activity} fails on ${names.join(", ")}; ${log} has the error, at "backup: failed"`;
  });
  if (source.lag_ms > MAX_LAG_MS) {
    problems.push(`the changes of the last ${formatDuration(source.lag_ms)} cannot be restored`);
  }
  if (all.some((member) => member.verification_failed_at > member.verified_at)) {
    problems.push('the last verification found damage; run "quorate backup verify --all"');
  }
  return {
    uploaders: uploaders.map(({ name }) => name),
    lagMs: source.lag_ms,
    revision: source.restorable_revision,
    verifiedAt: Math.max(...all.map((member) => member.verified_at)),
    problems,
  };
}
