// How much of its quota a member uses.
import type { MemberState } from "../api/index.ts";

/** etcd counts its whole file, and Quorate only the part in use. Undefined if no quota is known. */
export function quotaUsed({ status, quorate_version }: MemberState): number | undefined {
  if (!status || status.dbSizeQuota <= 0) return undefined;
  return (quorate_version ? status.dbSizeInUse : status.dbSize) / status.dbSizeQuota;
}
