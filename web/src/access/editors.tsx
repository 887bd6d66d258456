// The details of a user or a role, with the buttons that change them.
import { useState } from "preact/hooks";
import { showBytes, showName } from "../lib/bytes.ts";
import { Offer } from "../ui/confirm.tsx";
import type { Ask } from "./change.ts";
import { holdersOf, type Account, type Directory } from "./load.ts";
import { Grants, NameLink, Names } from "./parts.tsx";
import { DeleteRole, GrantPermission, RevokePermission } from "./role-dialogs.tsx";
import { ROOT, type Grant } from "./rules.ts";
import { ChangePassword, DeleteUser, GrantRole, RevokeRole } from "./user-dialogs.tsx";

const MAX_LISTED = 1000;

interface Props {
  directory: Directory;
  name: string;
  account: Account;
  /** Undefined if nothing may be changed. */
  ask: Ask | undefined;
}

function rootObstacle({ isAuthEnabled }: Directory, name: string) {
  return isAuthEnabled && name === ROOT && "Authentication needs the user root with the role root.";
}

export function UserEditor({ directory, name, account, ask }: Props) {
  const obstacle = rootObstacle(directory, name);
  // The role root can be granted without being created.
  const others = [...new Set([...directory.roleNames, ROOT])].filter(
    (role) => !account.roles.includes(role),
  );
  const [chosen, choose] = useState("");
  return (
    <>
      <h3>Roles</h3>
      {ask && account.roles.length ? (
        <ul class="grants">
          {account.roles.map((role) => (
            <li key={role}>
              <span class="grow">
                <NameLink kind="role" name={role} />
              </span>
              <Offer
                class="small"
                aria-label={`Revoke role ${showName(role)}`}
                obstacle={role === ROOT && obstacle}
                onClick={() => ask((then) => <RevokeRole {...then} name={name} role={role} />)}
              >
                Revoke…
              </Offer>
            </li>
          ))}
        </ul>
      ) : (
        <Names kind="role" names={account.roles} limit={MAX_LISTED} />
      )}
      {ask && others.length > 0 && (
        <div class="row">
          <select
            class="grow"
            aria-label="Role to grant"
            value={chosen}
            onChange={(e) => choose(e.currentTarget.value)}
          >
            <option value="">Choose a role</option>
            {others.map((role) => (
              <option key={role} value={role}>
                {showName(role)}
              </option>
            ))}
          </select>
          <Offer
            obstacle={!chosen && "Choose a role first."}
            onClick={() => ask((then) => <GrantRole {...then} name={name} role={chosen} />)}
          >
            Grant role…
          </Offer>
        </div>
      )}
      <h3>Permissions</h3>
      <Grants {...account} limit={MAX_LISTED} showsRole />
      {ask && (
        <div class="row edits">
          <Offer onClick={() => ask((then) => <ChangePassword {...then} name={name} />)}>
            Change password…
          </Offer>
          <Offer
            class="danger"
            obstacle={obstacle}
            onClick={() => ask((then) => <DeleteUser {...then} name={name} />)}
          >
            Delete user…
          </Offer>
        </div>
      )}
    </>
  );
}

export function RoleEditor({ directory, name, account, ask }: Props) {
  const actions = (grant: Grant) =>
    ask && (
      <>
        <Offer
          class="small"
          aria-label={`Change permission on ${showBytes(grant.key)}`}
          onClick={() => ask((then) => <GrantPermission {...then} name={name} initial={grant} />)}
        >
          Change…
        </Offer>
        <Offer
          class="small"
          aria-label={`Revoke permission on ${showBytes(grant.key)}`}
          onClick={() => ask((then) => <RevokePermission {...then} name={name} keys={grant} />)}
        >
          Revoke…
        </Offer>
      </>
    );
  return (
    <>
      <h3>Users</h3>
      <Names kind="user" names={holdersOf(directory, name)} limit={MAX_LISTED} />
      <h3>Permissions</h3>
      <Grants {...account} limit={MAX_LISTED} actions={actions} />
      {ask && (
        <div class="row edits">
          <Offer
            obstacle={name === ROOT && "The role root may already do everything."}
            onClick={() => ask((then) => <GrantPermission {...then} name={name} />)}
          >
            Grant permission…
          </Offer>
          <Offer
            class="danger"
            obstacle={
              rootObstacle(directory, name) ||
              (name === ROOT && !directory.isRootRoleCreated && "The role root is built in.")
            }
            onClick={() => ask((then) => <DeleteRole {...then} name={name} />)}
          >
            Delete role…
          </Offer>
        </div>
      )}
    </>
  );
}
