// Creates, changes and deletes users.
import { useState } from "preact/hooks";
import { api, toApiError } from "../api/index.ts";
import { showName } from "../lib/bytes.ts";
import { setParams } from "../lib/router.ts";
import { logIn, session, useSession } from "../lib/session.ts";
import { Confirm, type Outcome } from "../ui/confirm.tsx";
import { Command, Field, Notice } from "../ui/index.ts";
import { noFacts, type Change } from "./change.ts";
import { loadAccount, loadRoles } from "./load.ts";
import { Grants, MAX_IN_DIALOG } from "./parts.tsx";
import { ROOT } from "./rules.ts";

function usePassword() {
  const [password, setPassword] = useState("");
  const [repeated, setRepeated] = useState("");
  const common = { type: "password", autocomplete: "new-password", required: true } as const;
  const problem = password === repeated ? "" : "The passwords differ.";
  const fields = (
    <>
      <Field label="New password">
        <input {...common} value={password} onInput={(e) => setPassword(e.currentTarget.value)} />
      </Field>
      <Field label="Repeat the password">
        <input
          {...common}
          ref={(input) => input?.setCustomValidity(problem)}
          value={repeated}
          onInput={(e) => setRepeated(e.currentTarget.value)}
        />
      </Field>
    </>
  );
  return { password, fields };
}

function IfSelf({ name, children }: { name: string; children: string }) {
  if (useSession().user !== name) return null;
  return (
    <Notice tone="warning">
      <strong>You are this user.</strong> {children}
    </Notice>
  );
}

export function AddUser(outcome: Outcome) {
  const [name, setName] = useState("");
  const [hasNoPassword, setNoPassword] = useState(false);
  const { password, fields } = usePassword();
  const apply = async () => {
    await api.addUser(
      hasNoPassword ? { name, options: { no_password: true } } : { name, password },
    );
    setParams({ user: name, role: undefined });
    return `Created the user ${showName(name)}.`;
  };
  return (
    <Confirm {...outcome} title="New user" verb="Create user" read={noFacts} apply={apply}>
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
          {!hasNoPassword && fields}
          <label class="check">
            <input
              type="checkbox"
              checked={hasNoPassword}
              onChange={(e) => setNoPassword(e.currentTarget.checked)}
            />
            No password: the user has a client certificate with this name
          </label>
          <Command of={{ run: `user add${hasNoPassword ? " --no-password" : ""}`, args: [name] }} />
        </>
      )}
    </Confirm>
  );
}

/** The API also accepts a password for a user who cannot have one. Only a login shows that. */
async function tryPassword(name: string, password: string): Promise<string> {
  try {
    const isSelf = session.get().loginName === name;
    await (isSelf ? logIn(name, password) : api.authenticate({ name, password }));
    return `Changed the password of ${showName(name)}.`;
  } catch (thrown) {
    const { message } = toApiError(thrown);
    if (message.endsWith("no password user")) {
      throw new Error(
        "this user was created without a password, and cannot get one; delete the user, and " +
          "create it again",
        { cause: thrown },
      );
    }
    return (
      `Sent the new password of ${showName(name)}, but could not try it: ${message}. ` +
      "It has no effect if the user was created without a password."
    );
  }
}

export function ChangePassword({ name, ...outcome }: Change) {
  const { password, fields } = usePassword();
  const apply = async () => {
    await api.changePassword({ name, password });
    return tryPassword(name, password);
  };
  return (
    <Confirm
      {...outcome}
      title={`Change the password of ${showName(name)}`}
      verb="Change password"
      read={noFacts}
      apply={apply}
    >
      {() => (
        <>
          {fields}
          <p class="muted">A user who was created without a password cannot get one.</p>
          <IfSelf name={name}>The console may ask you to log in again.</IfSelf>
          <Command of={{ run: "user passwd", args: [name] }} />
        </>
      )}
    </Confirm>
  );
}

export function DeleteUser({ name, ...outcome }: Change) {
  const apply = async () => {
    await api.deleteUser({ name });
    setParams({ user: undefined });
    return `Deleted the user ${showName(name)}.`;
  };
  return (
    <Confirm
      {...outcome}
      title={`Delete the user ${showName(name)}?`}
      verb="Delete user"
      isDangerous
      read={(signal) => loadAccount(name, signal)}
      apply={apply}
    >
      {(account) => (
        <>
          <p>Clients can no longer log in as this user, who has these permissions:</p>
          <Grants {...account} limit={MAX_IN_DIALOG} />
          <IfSelf name={name}>You will lose your access.</IfSelf>
          <Command of={{ run: "user delete", args: [name] }} />
        </>
      )}
    </Confirm>
  );
}

export function GrantRole({ name, role, ...outcome }: Change & { role: string }) {
  const apply = async () => {
    await api.grantRole({ user: name, role });
    return `Granted the role ${showName(role)} to ${showName(name)}.`;
  };
  return (
    <Confirm
      {...outcome}
      title={`Grant the role ${showName(role)} to ${showName(name)}?`}
      verb="Grant role"
      read={(signal) => loadRoles([role], signal)}
      apply={apply}
    >
      {(granted) => (
        <>
          <p>The role has these permissions:</p>
          <Grants {...granted} limit={MAX_IN_DIALOG} />
          <Command of={{ run: "user grant-role", args: [name, role] }} />
        </>
      )}
    </Confirm>
  );
}

export function RevokeRole({ name, role, ...outcome }: Change & { role: string }) {
  const apply = async () => {
    await api.revokeRole({ name, role });
    return `Revoked the role ${showName(role)} from ${showName(name)}.`;
  };
  return (
    <Confirm
      {...outcome}
      title={`Revoke the role ${showName(role)} from ${showName(name)}?`}
      verb="Revoke role"
      isDangerous
      read={(signal) => loadAccount(name, signal)}
      obstacle={({ roles }) => !roles.includes(role) && "The user no longer has this role."}
      apply={apply}
    >
      {({ roles, grants }) => (
        <>
          <p>The user is left with:</p>
          <Grants
            roles={roles.filter((other) => other !== role)}
            grants={grants.filter((grant) => grant.role !== role)}
            limit={MAX_IN_DIALOG}
          />
          {role === ROOT && <IfSelf name={name}>You will not be able to undo this.</IfSelf>}
          <Command of={{ run: "user revoke-role", args: [name, role] }} />
        </>
      )}
    </Confirm>
  );
}
