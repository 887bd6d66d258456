// Shows permissions, and the names of users and roles.
import type { ComponentChildren } from "preact";
import type { Permission } from "../api/index.ts";
import { formatCount } from "../lib/format.ts";
import { hrefWith, type Route } from "../lib/router.ts";
import { Badge, Bytes } from "../ui/index.ts";
import { ROOT, shapeOf, type Grant, type Keys } from "./rules.ts";

export type Kind = "user" | "role";

export const MAX_IN_DIALOG = 20;

export const RIGHTS = {
  READ: { label: "Read", tone: "info" },
  WRITE: { label: "Write", tone: "warning" },
  READWRITE: { label: "Read, write", tone: "good" },
} as const;

export function nameIn(route: Route, parameter: string): string {
  return route.params[parameter] ?? "";
}

/** Selects a user or a role. */
export function NameLink({ kind, name }: { kind: Kind; name: string }) {
  return (
    <a href={hrefWith({ user: undefined, role: undefined, [kind]: name })}>
      <Bytes value={name} />
    </a>
  );
}

export function Names({ kind, names, limit }: { kind: Kind; names: string[]; limit: number }) {
  if (!names.length) return <span class="muted">None</span>;
  return (
    <ul class="names">
      {names.slice(0, limit).map((name) => (
        <li key={name}>
          <NameLink kind={kind} name={name} />
        </li>
      ))}
      <More count={names.length - limit} />
    </ul>
  );
}

function More({ count }: { count: number }) {
  return count > 0 ? <li class="muted">and {formatCount(count)} more</li> : null;
}

export function KeysText({ keys }: { keys: Keys }) {
  const shape = shapeOf(keys);
  if (shape === "all") return <span>all keys</span>;
  const lead = { key: "key", prefix: "prefix", range: "from", from: "all keys from" }[shape];
  return (
    <span>
      <span class="muted">{lead}</span> <Bytes value={keys.key} />
      {shape === "range" && (
        <>
          {" "}
          <span class="muted">to before</span> <Bytes value={keys.range_end} />
        </>
      )}
    </span>
  );
}

function RightBadge({ type }: { type: Permission["permType"] }) {
  // The API accepts types without a name, and they give no right.
  const { label, tone } = RIGHTS[type] ?? { label: "No right", tone: "neutral" };
  return <Badge tone={tone}>{label}</Badge>;
}

interface GrantsProps {
  roles: string[];
  grants: Grant[];
  limit: number;
  showsRole?: boolean;
  /** The buttons after a permission. */
  actions?: (grant: Grant) => ComponentChildren;
}

export function Grants({ roles, grants, limit, showsRole, actions }: GrantsProps) {
  if (roles.includes(ROOT)) {
    return (
      <ul class="grants">
        <li>
          <Badge tone="bad">Everything</Badge>
          <span>all keys, users, roles and members</span>
        </li>
      </ul>
    );
  }
  if (!grants.length) return <span class="muted">No access to keys</span>;
  return (
    <ul class="grants">
      {grants.slice(0, limit).map((grant, index) => (
        <li key={index}>
          <RightBadge type={grant.permType} />
          <span class="grow">
            <KeysText keys={grant} />
            {showsRole && (
              <>
                {" "}
                <span class="muted">through</span> <NameLink kind="role" name={grant.role} />
              </>
            )}
          </span>
          {actions?.(grant)}
        </li>
      ))}
      <More count={grants.length - limit} />
    </ul>
  );
}
