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
  /** The obstacle to writing all keys of the range. */
  writeObstacle: (keys: KeyRange) => string | undefined;
  /** The obstacle to reading and writing at least one key with this prefix. */
  createObstacle: (prefix: Uint8Array) => string | undefined;
  /**
   * The obstacle to revoking a lease or attaching a key to it, for which all of its keys must be
   * writable. `keys` is undefined if they are hidden from the user.
   */
  leaseObstacle: (keys: Uint8Array[] | undefined) => string | undefined;
  /** The obstacle to an action that needs the role root. */
  adminObstacle: string | undefined;
}

export function rightsOf({ isLoading, account }: OwnAccount, isReadOnly: boolean): Rights {
  const grants = account?.roles.includes(ROOT) ? undefined : account?.grants;
  const may = (right: Right, { key, range_end = new Uint8Array() }: KeyRange) =>
    !grants || judge([], grants, right, { key, range_end }).isAllowed;
  const mayChange = (key: Uint8Array) => may("READ", { key }) && may("WRITE", { key });
  const unless = (isAllowed: boolean, reason: string) => {
    if (isReadOnly) return "The console is read-only.";
    if (isLoading) return "Your permissions are being loaded.";
    return isAllowed ? undefined : reason;
  };
  return {
    grants,
    may,
    writeObstacle(keys) {
      const subject = keys.range_end?.length ? "all of these keys" : "this key";
      return unless(may("WRITE", keys), `You may not write ${subject}.`);
    },
    createObstacle(prefix) {
      // The first such key is the prefix itself or the start of a permission.
      const starts = (grants ?? []).map(({ key }) => key).filter((key) => startsWith(key, prefix));
      const isAllowed = [prefix, ...starts].some(mayChange);
      return unless(isAllowed, "You may not read and write any key here.");
    },
    leaseObstacle(keys) {
      const isAllowed = keys?.every(mayChange) ?? !grants;
      return unless(isAllowed, "You may not read and write all keys of this lease.");
    },
    adminObstacle: unless(!grants, "This needs the role root."),
  };
}

export function useRights(): Rights {
  return rightsOf(useStore(ownAccount), useSession().isReadOnly);
}
