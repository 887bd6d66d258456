// The page "Users and roles".
import { useLayoutEffect, useState } from "preact/hooks";
import { formatCount, plural } from "../lib/format.ts";
import { refreshBackground, useLoad, type Load } from "../lib/load.ts";
import { useRights } from "../lib/rights.ts";
import { hrefWith, setParams, useRoute } from "../lib/router.ts";
import type { CommandSpec } from "../lib/shell.ts";
import { Offer } from "../ui/confirm.tsx";
import { Filter } from "../ui/filter.tsx";
import { Bytes, Command, Empty, Loaded, Notice, Page, Panel, Tabs } from "../ui/index.ts";
import { Pager, usePage } from "../ui/pager.tsx";
import "./access.css";
import type { Ask } from "./change.ts";
import { Checker } from "./checker.tsx";
import { Details } from "./details.tsx";
import { accountIn, holdersOf, loadDirectory, type Directory } from "./load.ts";
import { Grants, NameLink, Names, nameIn, type Kind } from "./parts.tsx";
import { AddRole } from "./role-dialogs.tsx";
import { ROOT } from "./rules.ts";
import { AddUser } from "./user-dialogs.tsx";

const ROWS_PER_PAGE = 50;
const MAX_ITEMS_IN_CELL = 5;

export function AccessPage() {
  const load = useLoad(loadDirectory, []);
  const { adminObstacle } = useRights();
  const { tab, user, role, as, op, key, prefix } = useRoute().params;
  const [open, setOpen] = useState<{ dialog: Parameters<Ask>[0] }>();
  const [report, setReport] = useState<{ text: string; hash: string }>();
  // Each selection and each question is answered from the current state.
  useLayoutEffect(() => {
    if (load.data) load.reload();
  }, [tab, user, role, as, op, key, prefix]);
  const ask: Ask = (dialog) => {
    setReport(undefined);
    setOpen({ dialog });
  };
  const onClose = () => {
    setOpen(undefined);
    load.reload();
  };
  const actions = (
    <>
      <button
        type="button"
        disabled={load.isLoading}
        aria-busy={load.isLoading}
        onClick={() => (load.reload(), refreshBackground())}
      >
        Refresh
      </button>
      <Offer obstacle={adminObstacle} onClick={() => ask((then) => <AddRole {...then} />)}>
        New role…
      </Offer>
      <Offer obstacle={adminObstacle} onClick={() => ask((then) => <AddUser {...then} />)}>
        New user…
      </Offer>
    </>
  );
  return (
    <Page title="Users and roles" actions={actions}>
      {report?.hash === location.hash && <Notice tone="good">{report.text}</Notice>}
      <Loaded load={load}>
        {(data) => <Content directory={data} load={load} ask={adminObstacle ? undefined : ask} />}
      </Loaded>
      {open?.dialog({ onClose, onDone: (text) => setReport({ text, hash: location.hash }) })}
    </Page>
  );
}

function Content(props: { directory: Directory; load: Load<Directory>; ask?: Ask }) {
  const { directory, load, ask } = props;
  const route = useRoute();
  const kind = route.params.tab === "roles" ? "role" : "user";
  const selected = (["user", "role"] as const).find((kind) => nameIn(route, kind));
  const tab = (id: Kind, label: string, tab?: string) => {
    return { id, label, href: hrefWith({ tab, page: undefined, filter: undefined }) };
  };
  return (
    <>
      <Tabs
        label="Views"
        current={kind}
        tabs={[tab("user", "Users"), tab("role", "Roles", "roles")]}
      />
      <Scope directory={directory} />
      <div class="access">
        <List directory={directory} kind={kind} />
        <div class="stack">
          {selected && (
            <Details
              directory={directory}
              kind={selected}
              name={nameIn(route, selected)}
              ask={ask}
            />
          )}
          <Checker directory={directory} load={load} />
        </div>
      </div>
    </>
  );
}

/** Says whether the permissions have an effect, and what the page has left out. */
function Scope({ directory }: { directory: Directory }) {
  const { isAuthEnabled, restrictedTo, users, roles, userNames, roleNames } = directory;
  const steps: CommandSpec[] = [
    ...(userNames.includes(ROOT) ? [] : [{ run: "user add root" }]),
    ...(users.get(ROOT)?.includes(ROOT) ? [] : [{ run: "user grant-role root root" }]),
    { run: "auth enable" },
  ];
  return (
    <>
      {!isAuthEnabled && (
        <Notice tone="warning">
          <strong>Authentication is disabled.</strong> Every client that can connect may read and
          change everything. Users and roles have no effect until you enable it.
          <details>
            <summary>How to enable it</summary>
            <p>First give each client a user, or the cluster will refuse its requests.</p>
            <Command of={steps} />
          </details>
        </Notice>
      )}
      {restrictedTo !== undefined && (
        <Notice>
          You are <Bytes value={restrictedTo} />, and see only your own roles. Listing other users
          needs the role root.
        </Notice>
      )}
      {(users.size < userNames.length || roles.size < roleNames.length) && (
        <Notice>
          Only {formatCount(users.size)} of {plural(userNames.length, "user")} and{" "}
          {formatCount(roles.size)} of {plural(roleNames.length, "role")} are loaded, so the lists
          of a role's users may be incomplete. Select any name to load it.
        </Notice>
      )}
    </>
  );
}

function List({ directory, kind }: { directory: Directory; kind: Kind }) {
  const filter = useRoute().params.filter ?? "";
  const all = kind === "user" ? directory.userNames : directory.roleNames;
  const names = all.filter((name) => name.toLowerCase().includes(filter.toLowerCase()));
  const page = usePage(names, ROWS_PER_PAGE);
  const total = plural(all.length, kind);
  const { restrictedTo } = directory;
  const actions = (
    <>
      <Pager page={page} />
      <Filter
        label="Filter by name"
        value={filter}
        onChange={(filter) => setParams({ filter, page: undefined }, { replace: true })}
      />
    </>
  );
  return (
    <div class="stack">
      <Panel
        flush
        title={filter ? `${formatCount(names.length)} of ${total}` : total}
        actions={actions}
      >
        {names.length === 0 ? (
          <Empty title={filter ? `No ${kind} matches the filter` : `No ${kind}s`}>
            {!filter &&
              "A role may read or write certain keys, and a user has any number of roles."}
          </Empty>
        ) : (
          <table>
            <thead>
              <tr>
                <th>{kind === "user" ? "User" : "Role"}</th>
                <th>{kind === "user" ? "Roles" : "Users"}</th>
                <th>Permissions</th>
              </tr>
            </thead>
            <tbody>
              {page.items.map((name) => (
                <Row key={name} directory={directory} kind={kind} name={name} />
              ))}
            </tbody>
          </table>
        )}
      </Panel>
      <Command
        of={restrictedTo ? { run: "user get", args: [restrictedTo] } : { run: `${kind} list` }}
      />
    </div>
  );
}

function Row({ directory, kind, name }: { directory: Directory; kind: Kind; name: string }) {
  const isUser = kind === "user";
  const grants = directory.roles.get(name);
  const account = isUser ? accountIn(directory, name) : grants && { roles: [name], grants };
  const related = isUser ? directory.users.get(name) : holdersOf(directory, name);
  const unknown = <span class="muted">Not loaded</span>;
  return (
    <tr class={nameIn(useRoute(), kind) === name ? "selected" : ""}>
      <th scope="row">
        <NameLink kind={kind} name={name} />
      </th>
      <td>
        {related ? (
          <Names kind={isUser ? "role" : "user"} names={related} limit={MAX_ITEMS_IN_CELL} />
        ) : (
          unknown
        )}
      </td>
      <td>{account ? <Grants {...account} limit={MAX_ITEMS_IN_CELL} /> : unknown}</td>
    </tr>
  );
}
