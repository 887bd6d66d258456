// What the console offers to its user. The cluster still checks every request.
import { ROOT, judge, type Grant, type Right } from "../access/rules.ts";
import type { KeyRange } from "../api/index.ts";
import { startsWith } from "./bytes.ts";
import { useSession } from "./session.ts";
import { createStore, useStore } from "./store.ts";

export interface OwnAccount {
  isLoading: boolean;
  /** Undefined without authentication, or if the cluster does not tell, as without a quorum. */
  account?: { roles: string[]; grants: Grant[] };
}

export const ownAccount = createStore<OwnAccount>({ isLoading: true });

/** An obstacle is a sentence that says why an action is not offered. Undefined means offered. */
export interface Rights {
  /** The user's permissions. Undefined if no restriction is known. */
  grants: Grant[] | undefined;
  may: (right: Right, keys: KeyRange) => boolean;
  /** The obstacle to writing all of these ranges. */
  writeObstacle: (...ranges: KeyRange[]) => string | undefined;
  /** The obstacle to writing at least one key with this prefix. */
  createObstacle: (prefix: Uint8Array) => string | undefined;
  /** The obstacle to an action that needs the role root. */
  adminObstacle: string | undefined;
}

export function rightsOf({ isLoading, account }: OwnAccount, isReadOnly: boolean): Rights {
  const grants = account?.roles.includes(ROOT) ? undefined : account?.grants;
  const may = (right: Right, { key, range_end = new Uint8Array() }: KeyRange) =>
    !grants || judge([], grants, right, { key, range_end }).isAllowed;
  const unless = (isAllowed: boolean, reason: string) => {
    if (isReadOnly) return "The console is read-only.";
    if (isLoading) return "Your permissions are being loaded.";
    return isAllowed ? undefined : reason;
  };
  return {
    grants,
    may,
    writeObstacle(...ranges) {
      const isOneKey = ranges.length === 1 && !ranges[0]?.range_end?.length;
      const isAllowed = ranges.every((range) => may("WRITE", range));
      return unless(isAllowed, `You may not write ${isOneKey ? "this key" : "all of these keys"}.`);
    },
    createObstacle(prefix) {
      // The first writable key with the prefix is the prefix itself or the start of a permission.
      const starts = (grants ?? []).map(({ key }) => key).filter((key) => startsWith(key, prefix));
      const isAllowed = [prefix, ...starts].some((key) => may("WRITE", { key }));
      return unless(isAllowed, "You may not write any key here.");
    },
    adminObstacle: unless(!grants, "This needs the role root."),
  };
}

export function useRights(): Rights {
  return rightsOf(useStore(ownAccount), useSession().isReadOnly);
}
