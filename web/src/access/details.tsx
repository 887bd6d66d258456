// All about the selected user or role, and the commands that would create it.
import { useLoad } from "../lib/load.ts";
import { setParams } from "../lib/router.ts";
import type { CommandSpec } from "../lib/shell.ts";
import { Bytes, Command, Loaded, Panel } from "../ui/index.ts";
import type { Ask } from "./change.ts";
import { RoleEditor, UserEditor } from "./editors.tsx";
import { grantsOf, loadAccount, type Account, type Directory } from "./load.ts";
import type { Kind } from "./parts.tsx";
import { ROOT, grantCommand } from "./rules.ts";

function creation(kind: Kind, name: string, { roles, grants }: Account): CommandSpec[] {
  const additions =
    kind === "user"
      ? roles.map((role) => ({ run: "user grant-role", args: [name, role] }))
      : grants.filter(() => name !== ROOT).map((grant) => grantCommand(name, grant));
  return [{ run: `${kind} add`, args: [name] }, ...additions];
}

export function Details(props: { directory: Directory; kind: Kind; name: string; ask?: Ask }) {
  const { directory, kind, name, ask } = props;
  const Editor = kind === "user" ? UserEditor : RoleEditor;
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
            <Editor directory={directory} name={name} account={account} ask={ask} />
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
