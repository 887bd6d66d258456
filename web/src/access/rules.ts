// Decides what a user may do, by the same rules as the server and `quorate ctl auth why`.
//
// Absent: the permissions on a lease's other keys, which a put with that lease also needs.
import type { Permission } from "../api/index.ts";
import { compareBytes, concatBytes, equalBytes, prefixEnd, prefixRange } from "../lib/bytes.ts";
import type { CommandSpec } from "../lib/shell.ts";

/** The role that may do everything, whatever permissions it lists. */
export const ROOT = "root";

export type Right = "READ" | "WRITE";

/** A single key if `range_end` is empty. A `range_end` of one zero byte means no end. */
export type Keys = Pick<Permission, "key" | "range_end">;

/** A permission, and the role through which a user has it. */
export interface Grant extends Permission {
  role: string;
}

export type Shape = "key" | "prefix" | "range" | "from" | "all";

const ZERO = Uint8Array.of(0);

export function shapeOf({ key, range_end }: Keys): Shape {
  if (!range_end.length) return "key";
  // No key is empty, so the zero byte is the first possible key.
  if (equalBytes(range_end, ZERO)) return compareBytes(key, ZERO) <= 0 ? "all" : "from";
  return equalBytes(range_end, prefixEnd(key)) ? "prefix" : "range";
}

/** The inverse of `shapeOf`. Only a range uses `end`. */
export function keysOf(shape: Shape, key: Uint8Array, end: Uint8Array): Keys {
  if (shape === "range") return { key, range_end: end };
  if (shape === "from") return { key, range_end: ZERO };
  return shape === "all" ? { key: ZERO, range_end: ZERO } : requestedKeys(key, shape === "prefix");
}

/** The keys that etcdctl asks for, with or without `--prefix`. */
export function requestedKeys(key: Uint8Array, isPrefix: boolean): Keys {
  return isPrefix ? prefixRange(key) : { key, range_end: new Uint8Array() };
}

/** The first key after the range, or undefined if the range has no end. */
function endOf({ key, range_end }: Keys): Uint8Array | undefined {
  if (!range_end.length) return concatBytes(key, ZERO);
  return equalBytes(range_end, ZERO) ? undefined : range_end;
}

/** Whether the end `a` lies after `b`. Undefined lies after every key. */
function isAfter(a: Uint8Array | undefined, b: Uint8Array | undefined): boolean {
  return b !== undefined && (a === undefined || compareBytes(a, b) > 0);
}

function contains(range: Keys, key: Uint8Array): boolean {
  return compareBytes(range.key, key) <= 0 && isAfter(endOf(range), key);
}

/** The API identifies a permission by its keys. */
export function hasKeys(permission: Keys, { key, range_end }: Keys): boolean {
  return equalBytes(permission.key, key) && equalBytes(permission.range_end, range_end);
}

export function includesRight(type: Permission["permType"], other: Permission["permType"]) {
  return type === other || type === "READWRITE";
}

/** A role may list the same keys several times. It then has the rights of all those entries. */
export function mergeDuplicates(permissions: Permission[]): Permission[] {
  const merged = new Map<string, Permission>();
  for (const permission of permissions) {
    const id = `${permission.key.toHex()} ${permission.range_end.toHex()}`;
    const types = [merged.get(id)?.permType, permission.permType];
    const has = (right: Right) => types.some((type) => type && includesRight(type, right));
    const permType = !has("WRITE") ? "READ" : has("READ") ? "READWRITE" : "WRITE";
    merged.set(id, has("READ") || has("WRITE") ? { ...permission, permType } : permission);
  }
  return [...merged.values()];
}

export interface Verdict {
  isAllowed: boolean;
  /** The permissions that cover the keys, in key order. After a refusal, they end at `gap`. */
  used: Grant[];
  /** The first key that no permission covers. */
  gap?: Uint8Array;
  /** A permission that covers `gap`, but gives only the other right. */
  otherRight?: Grant;
}

/** Several permissions may cover a range together, also if they come from different roles. */
export function judge(roles: string[], grants: Grant[], right: Right, keys: Keys): Verdict {
  if (roles.includes(ROOT)) return { isAllowed: true, used: [] };
  const useful = grants.filter(({ permType }) => includesRight(permType, right));
  const used: Grant[] = [];
  let at = keys.key;
  for (;;) {
    const best = furthest(useful, at);
    if (!best) return { isAllowed: false, used, gap: at, otherRight: furthest(grants, at) };
    used.push(best);
    const reached = endOf(best);
    if (!reached || !isAfter(endOf(keys), reached)) return { isAllowed: true, used };
    at = reached;
  }
}

/** The permission that contains `key` and ends last. Of equal ones, the last wins, as in `ctl`. */
function furthest(grants: Grant[], key: Uint8Array): Grant | undefined {
  let best: Grant | undefined;
  for (const grant of grants) {
    if (contains(grant, key) && !(best && isAfter(endOf(best), endOf(grant)))) best = grant;
  }
  return best;
}

/** The command that gives a permission to a role. */
export function grantCommand(role: string, permission: Permission): CommandSpec {
  const [flag, keys] = commandWords(permission);
  const right = permission.permType.toLowerCase();
  return { run: `role grant-permission${flag}`, args: [role, right, ...keys] };
}

export function revokeCommand(role: string, permission: Keys): CommandSpec {
  const [flag, keys] = commandWords(permission);
  return { run: `role revoke-permission${flag}`, args: [role, ...keys] };
}

function commandWords({ key, range_end }: Keys) {
  const forms: Record<Shape, [flag: string, keys: (string | Uint8Array)[]]> = {
    key: ["", [key]],
    range: ["", [key, range_end]],
    prefix: [" --prefix", [key]],
    from: [" --from-key", [key]],
    all: [" --prefix", [""]],
  };
  return forms[shapeOf({ key, range_end })];
}
