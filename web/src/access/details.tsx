// All about the selected user or role, and the commands that would create it.
import { useLoad } from "../lib/load.ts";
import { setParams } from "../lib/router.ts";
import type { CommandSpec } from "../lib/shell.ts";
import { Bytes, Command, Loaded, Panel } from "../ui/index.ts";
import { grantsOf, loadAccount, type Account, type Directory } from "./load.ts";
import { Grants, Names, type Kind } from "./parts.tsx";
import { ROOT, grantCommand } from "./rules.ts";

const MAX_LISTED = 1000;

export function holdersOf(directory: Directory, role: string): string[] {
  return [...directory.users].filter(([, roles]) => roles.includes(role)).map(([name]) => name);
}

function creation(kind: Kind, name: string, { roles, grants }: Account): CommandSpec[] {
  const additions =
    kind === "user"
      ? roles.map((role) => ({ run: "user grant-role", args: [name, role] }))
      : grants.filter(() => name !== ROOT).map((grant) => grantCommand(name, grant));
  return [{ run: `${kind} add`, args: [name] }, ...additions];
}

export function Details(props: { directory: Directory; kind: Kind; name: string }) {
  const { directory, kind, name } = props;
  const load = useLoad(
    async (signal): Promise<Account> =>
      kind === "user"
        ? loadAccount(name, signal)
        : { roles: [name], grants: await grantsOf(name, signal) },
    [kind, name, directory],
  );
  const title = (
    <>
      {kind === "user" ? "User" : "Role"} <Bytes value={name} />
    </>
  );
  const onClose = () => setParams({ user: undefined, role: undefined });
  const close = (
    <button type="button" class="small quiet" onClick={onClose}>
      Close
    </button>
  );
  return (
    <Panel title={title} actions={close} class="subject">
      <Loaded load={load} needs="Without the role root, you see only yourself and your own roles.">
        {(account) => (
          <div class="stack">
            <h3>{kind === "user" ? "Roles" : "Users"}</h3>
            {kind === "user" ? (
              <Names kind="role" names={account.roles} limit={MAX_LISTED} />
            ) : (
              <Names kind="user" names={holdersOf(directory, name)} limit={MAX_LISTED} />
            )}
            <h3>Permissions</h3>
            <Grants {...account} limit={MAX_LISTED} showsRole={kind === "user"} />
            <Command of={{ run: `${kind} get`, args: [name] }} />
            <details>
              <summary>Commands that create this {kind}</summary>
              <Command of={creation(kind, name, account)} />
            </details>
          </div>
        )}
      </Loaded>
    </Panel>
  );
}
