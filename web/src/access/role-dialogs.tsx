// Creates and deletes roles, and changes their permissions.
import { useState } from "preact/hooks";
import { api, toApiError, type Permission } from "../api/index.ts";
import { compareBytes, equalBytes, parseBytes, showBytes, showName } from "../lib/bytes.ts";
import { setParams } from "../lib/router.ts";
import { Confirm, type Outcome } from "../ui/confirm.tsx";
import { Command, Field, Notice } from "../ui/index.ts";
import { noFacts, type Change } from "./change.ts";
import { grantsOf, holdersOf, loadDirectory } from "./load.ts";
import { Grants, MAX_IN_DIALOG, Names, RIGHTS } from "./parts.tsx";
import { grantCommand, hasKeys, includesRight, keysOf, revokeCommand, shapeOf } from "./rules.ts";
import type { Grant, Keys, Shape } from "./rules.ts";

const STAR = "*".charCodeAt(0);

const SHAPES: Record<Shape, { label: string; field?: string }> = {
  prefix: { label: "Keys with a prefix", field: "Prefix" },
  key: { label: "One key", field: "Key" },
  range: { label: "A range of keys", field: "First key" },
  from: { label: "All keys from one on", field: "First key" },
  all: { label: "All keys" },
};

interface Role {
  grants: Grant[];
  holders: string[];
  hasAllHolders: boolean;
}

async function readRole(name: string, signal: AbortSignal): Promise<Role> {
  const directory = await loadDirectory(signal);
  return {
    grants: await grantsOf(name, signal),
    holders: holdersOf(directory, name),
    hasAllHolders: directory.users.size === directory.userNames.length,
  };
}

function grantsFor({ grants }: Role, keys: Keys): Grant[] {
  return grants.filter((grant) => hasKeys(grant, keys));
}

function Holders({ role }: { role: Role }) {
  return (
    <dl class="facts">
      <dt>Affected users</dt>
      <dd>
        <Names kind="user" names={role.holders} limit={MAX_IN_DIALOG} />
        {!role.hasAllHolders && <p class="muted">Not all users were checked.</p>}
      </dd>
    </dl>
  );
}

export function AddRole(outcome: Outcome) {
  const [name, setName] = useState("");
  const apply = async () => {
    await api.addRole({ name });
    setParams({ role: name, user: undefined });
    return `Created the role ${showName(name)}.`;
  };
  return (
    <Confirm {...outcome} title="New role" verb="Create role" read={noFacts} apply={apply}>
      {() => (
        <>
          <Field label="Name">
            <input
              required
              autocomplete="off"
              value={name}
              onInput={(e) => setName(e.currentTarget.value)}
            />
          </Field>
          <Command of={{ run: "role add", args: [name] }} />
        </>
      )}
    </Confirm>
  );
}

export function DeleteRole({ name, ...outcome }: Change) {
  const apply = async () => {
    await api.deleteRole({ role: name });
    setParams({ role: undefined });
    return `Deleted the role ${showName(name)}.`;
  };
  return (
    <Confirm
      {...outcome}
      title={`Delete the role ${showName(name)}?`}
      verb="Delete role"
      isDangerous
      read={(signal) => readRole(name, signal)}
      apply={apply}
    >
      {(role) => (
        <>
          <Grants roles={[name]} grants={role.grants} limit={MAX_IN_DIALOG} />
          <Holders role={role} />
          <Command of={{ run: "role delete", args: [name] }} />
        </>
      )}
    </Confirm>
  );
}

function usePermission(initial?: Permission) {
  const [draft, setDraft] = useState({
    permType: initial?.permType ?? "READ",
    shape: initial ? shapeOf(initial) : "prefix",
    key: initial ? showBytes(initial.key) : "",
    end: initial ? showBytes(initial.range_end) : "",
  });
  const bind = (name: keyof typeof draft) => ({
    value: draft[name],
    disabled: initial && name !== "permType",
    onInput: (event: { currentTarget: { value: string } }) =>
      setDraft({ ...draft, [name]: event.currentTarget.value }),
  });
  const options = (all: Record<string, { label: string }>) =>
    Object.entries(all).map(([value, { label }]) => <option value={value}>{label}</option>);
  const { key, range_end } =
    initial ?? keysOf(draft.shape, parseBytes(draft.key), parseBytes(draft.end));
  const { field } = SHAPES[draft.shape];
  const problem = compareBytes(key, range_end) < 0 ? "" : "The end must come after the first key.";
  const fields = (
    <>
      <div class="pair">
        <Field label="Right">
          <select {...bind("permType")}>{options(RIGHTS)}</select>
        </Field>
        <Field label="Applies to">
          <select {...bind("shape")}>{options(SHAPES)}</select>
        </Field>
      </div>
      {field && (
        <Field label={field}>
          <input class="mono" required spellcheck={false} {...bind("key")} />
        </Field>
      )}
      {draft.shape === "range" && (
        <Field label="End" hint="This key is not included.">
          <input
            class="mono"
            required
            spellcheck={false}
            ref={(input) => input?.setCustomValidity(problem)}
            {...bind("end")}
          />
        </Field>
      )}
    </>
  );
  const permission: Permission = { permType: draft.permType, key, range_end };
  return { permission, fields, isFilled: !field || draft.key !== "" };
}

async function setPermission(role: string, perm: Permission) {
  await api.grantPermission({ name: role, perm });
  // If another permission starts at the same key, the API may keep the old right beside the new one.
  const granted = (await api.role({ role })).perm.filter((other) => hasKeys(other, perm));
  // An old right that the new one includes does no harm, and revoking it would interrupt both.
  if (granted.every(({ permType }) => includesRight(perm.permType, permType))) return;
  await api.revokePermission({ role, key: perm.key, range_end: perm.range_end });
  await api.grantPermission({ name: role, perm }).catch((thrown: unknown) => {
    const cause = toApiError(thrown).message;
    throw new Error(`the old permission was revoked, so grant the new one again: ${cause}`);
  });
}

/** Whether `setPermission` may have to revoke a right that the role keeps. */
function mayInterrupt(role: Role, permission: Permission): boolean {
  const [old] = grantsFor(role, permission);
  const hasSibling = role.grants.some(
    (other) => other !== old && equalBytes(other.key, permission.key),
  );
  return old?.permType === "READWRITE" && permission.permType !== "READWRITE" && hasSibling;
}

/** With `initial`, changes the right of that permission. */
export function GrantPermission({ name, initial, ...outcome }: Change & { initial?: Permission }) {
  const { permission, fields, isFilled } = usePermission(initial);
  const apply = async () => {
    await setPermission(name, permission);
    return `Granted the permission to ${showName(name)}.`;
  };
  return (
    <Confirm
      {...outcome}
      title={`${initial ? "Change a permission of" : "Grant a permission to"} ${showName(name)}`}
      verb="Grant permission"
      read={(signal) => readRole(name, signal)}
      obstacle={(role) => initial && unlessGranted(role, initial)}
      apply={apply}
    >
      {(role) => (
        <>
          {fields}
          {permission.key.includes(STAR) && (
            <Notice tone="warning">
              “*” is not a wildcard: it matches only keys that contain a star. For all keys below a
              directory, grant the prefix without the star.
            </Notice>
          )}
          {isFilled && grantsFor(role, permission).length > 0 && (
            <>
              <p>This replaces:</p>
              <Grants roles={[]} grants={grantsFor(role, permission)} limit={MAX_IN_DIALOG} />
            </>
          )}
          {mayInterrupt(role, permission) && (
            <Notice tone="warning">
              Another permission starts at the same key, so the API may need a revocation and a new
              grant. Between the two, these keys are refused for a moment.
            </Notice>
          )}
          <Holders role={role} />
          {isFilled && <Command of={grantCommand(name, permission)} />}
        </>
      )}
    </Confirm>
  );
}

function unlessGranted(role: Role, keys: Keys) {
  return !grantsFor(role, keys).length && "The role no longer has this permission.";
}

export function RevokePermission({ name, keys, ...outcome }: Change & { keys: Keys }) {
  const apply = async () => {
    await api.revokePermission({ role: name, key: keys.key, range_end: keys.range_end });
    return `Revoked the permission from ${showName(name)}.`;
  };
  return (
    <Confirm
      {...outcome}
      title={`Revoke this permission from ${showName(name)}?`}
      verb="Revoke permission"
      isDangerous
      read={(signal) => readRole(name, signal)}
      obstacle={(role) => unlessGranted(role, keys)}
      apply={apply}
    >
      {(role) =>
        grantsFor(role, keys).length > 0 && (
          <>
            <Grants roles={[]} grants={grantsFor(role, keys)} limit={MAX_IN_DIALOG} />
            <Holders role={role} />
            <Command of={revokeCommand(name, keys)} />
          </>
        )
      }
    </Confirm>
  );
}
