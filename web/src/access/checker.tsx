// Explains why a request is allowed or refused, or lists the users who may make it.
import { useEffect, useState } from "preact/hooks";
import { plural } from "../lib/format.ts";
import { useLoad, type Load } from "../lib/load.ts";
import { setParams, useRoute } from "../lib/router.ts";
import { Bytes, Command, Field, Loaded, Notice, Panel } from "../ui/index.ts";
import { accountIn, loadAccount, type Account, type Directory } from "./load.ts";
import { Grants, KeysText, Names, nameIn } from "./parts.tsx";
import { ROOT, grantCommand, judge, requestedKeys } from "./rules.ts";
import type { Keys, Right, Verdict } from "./rules.ts";

const OPERATIONS = { get: "READ", put: "WRITE", del: "WRITE", watch: "READ" } as const;
const MAX_LISTED = 100;

interface Question {
  operation: string;
  right: Right;
  keys: Keys;
}

export function Checker({ directory, load }: { directory: Directory; load: Load<Directory> }) {
  const route = useRoute();
  const [user, key] = [nameIn(route, "as"), route.bytes("key")];
  const isPrefix = route.params.prefix === "true";
  const [operation, right] = Object.entries(OPERATIONS).find(
    ([name]) => name === route.params.op,
  ) ?? ["get", "READ"];
  const question = { operation, right, keys: requestedKeys(key, isPrefix) };
  const canAnswer = (isPrefix || key.length > 0) && !load.isLoading && !load.error;
  const run = isPrefix ? "auth why --prefix" : "auth why";
  return (
    <Panel title="Check a request" class="checker">
      <div class="stack">
        <QuestionForm directory={directory} operation={operation} onAsk={load.reload} />
        {canAnswer && !user && <AllowedUsers directory={directory} question={question} />}
        {canAnswer && user && (
          <>
            <Answer directory={directory} user={user} question={question} />
            <Command of={{ tool: "quorate", run, args: [user, key, operation] }} />
          </>
        )}
      </div>
    </Panel>
  );
}

function QuestionForm(props: { directory: Directory; operation: string; onAsk: () => void }) {
  const { directory, operation, onAsk } = props;
  const { params } = useRoute();
  const own = directory.restrictedTo ?? "";
  const asked = {
    as: own || (params.as ?? ""),
    op: operation,
    key: params.key ?? "",
    prefix: params.prefix === "true",
  };
  const [draft, setDraft] = useState(asked);
  useEffect(() => setDraft(asked), Object.values(asked));
  const edit = (name: "as" | "op" | "key") => (event: { currentTarget: { value: string } }) =>
    setDraft({ ...draft, [name]: event.currentTarget.value });
  const onSubmit = (event: Event) => {
    event.preventDefault();
    setParams(draft);
    onAsk();
  };
  return (
    <form class="question" onSubmit={onSubmit}>
      <Field label="User">
        <input
          list="user-names"
          placeholder="Any user"
          readOnly={own !== ""}
          value={draft.as}
          onInput={edit("as")}
        />
      </Field>
      <Field label="Operation">
        <select value={draft.op} onChange={edit("op")}>
          {Object.keys(OPERATIONS).map((name) => (
            <option key={name}>{name}</option>
          ))}
        </select>
      </Field>
      <Field label="Key">
        <input class="mono" required={!draft.prefix} value={draft.key} onInput={edit("key")} />
      </Field>
      <label class="check">
        <input
          type="checkbox"
          checked={draft.prefix}
          onChange={(event) => setDraft({ ...draft, prefix: event.currentTarget.checked })}
        />
        All keys with this prefix
      </label>
      <button type="submit" class="primary">
        Check
      </button>
      <datalist id="user-names">
        {[...directory.users.keys()].map((name) => (
          <option key={name} value={name} />
        ))}
      </datalist>
    </form>
  );
}

function AllowedUsers({ directory, question }: { directory: Directory; question: Question }) {
  const verdicts = directory.userNames.map((name) => {
    const account = accountIn(directory, name);
    return account && judge(account.roles, account.grants, question.right, question.keys);
  });
  const allowed = directory.userNames.filter((_, index) => verdicts[index]?.isAllowed);
  const unknown = verdicts.filter((verdict) => !verdict).length;
  return (
    <div class="stack" role="status">
      <p>
        {directory.isAuthEnabled ? "These users" : "With authentication, these users"} may{" "}
        {question.operation} <KeysText keys={question.keys} />:
      </p>
      <Names kind="user" names={allowed} limit={MAX_LISTED} />
      {unknown > 0 && <p class="muted">Not loaded, and not checked: {plural(unknown, "user")}.</p>}
      {directory.restrictedTo !== undefined && <p class="muted">Only you were checked.</p>}
    </div>
  );
}

function Answer(props: { directory: Directory; user: string; question: Question }) {
  const { directory, user, question } = props;
  const account = useLoad((signal) => loadAccount(user, signal), [user, directory]);
  const explain = (data: Account) => {
    const verdict = judge(data.roles, data.grants, question.right, question.keys);
    return (
      <>
        <Notice tone={verdict.isAllowed ? "good" : "warning"}>
          <strong>{verdict.isAllowed ? "Allowed" : "Refused"}</strong>
          {!directory.isAuthEnabled && " once authentication is enabled"}: <Bytes value={user} />{" "}
          {verdict.isAllowed ? "may" : "may not"} {question.operation}{" "}
          <KeysText keys={question.keys} />.
        </Notice>
        <Reasons account={data} verdict={verdict} question={question} />
        {!verdict.isAllowed && <Remedy directory={directory} user={user} question={question} />}
      </>
    );
  };
  return (
    <Loaded load={account} needs="Only users with the role root may check other users.">
      {explain}
    </Loaded>
  );
}

function Reasons(props: { account: Account; verdict: Verdict; question: Question }) {
  const { account, verdict, question } = props;
  const { used, gap, otherRight } = verdict;
  const right = question.right.toLowerCase();
  const covering = <Grants roles={[]} grants={used} limit={MAX_LISTED} showsRole />;
  if (account.roles.includes(ROOT)) return <p>The role root may do everything.</p>;
  if (!gap) return covering;
  return (
    <>
      {used.length > 0 && covering}
      {used.length > 0 ? (
        <p>
          That covers only a part. The first key that no role may {right} is <Bytes value={gap} />.
        </p>
      ) : (
        <p>
          {account.roles.length ? "None of the user's roles may" : "The user has no role that may"}{" "}
          {right} <Bytes value={gap} />.
        </p>
      )}
      {otherRight && <Grants roles={[]} grants={[otherRight]} limit={1} showsRole />}
    </>
  );
}

/** Suggests a role of its own, because a grant to an existing role would affect other users too. */
function Remedy(props: { directory: Directory; user: string; question: Question }) {
  const { directory, user, question } = props;
  let role = `${user}-${question.right.toLowerCase()}`;
  while (directory.roleNames.includes(role)) role += "-more";
  return (
    <details>
      <summary>How root can allow it</summary>
      <Command
        of={[
          { run: "role add", args: [role] },
          grantCommand(role, { ...question.keys, permType: question.right }),
          { run: "user grant-role", args: [user, role] },
        ]}
      />
    </details>
  );
}
