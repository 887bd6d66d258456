// What the console shows until it has a session and a user.
import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { connection } from "../api/transport.ts";
import { useAction } from "../lib/load.ts";
import { logIn, logOut, useSession } from "../lib/session.ts";
import { useStore } from "../lib/store.ts";
import { ErrorNotice, Field } from "../ui/index.ts";
import { Brand } from "./layout.tsx";
import { NoQuorum, useHasNoLeader } from "./status.tsx";

export function Gate({ title, children }: { title: string; children: ComponentChildren }) {
  useEffect(() => {
    const previous = document.title;
    document.title = `${title} – Quorate`;
    return () => void (document.title = previous);
  }, [title]);
  return (
    <main class="gate stack">
      <Brand />
      <div class="panel stack">
        <h1>{title}</h1>
        {children}
      </div>
    </main>
  );
}

export function SessionGate() {
  return (
    <Gate title="Open a new link">
      <p>This browser has no session with the console. Each link works only once.</p>
      <p>
        Press <kbd>Enter</kbd> in the terminal that runs <code>quorate console</code>, and open the
        link that it prints. If you do not reload this tab, it keeps your unsaved work for the same
        cluster and user.
      </p>
    </Gate>
  );
}

function LoginForm() {
  const { endpoints, loginName } = useSession();
  const name = useRef<HTMLInputElement>(null);
  const password = useRef<HTMLInputElement>(null);
  const action = useAction();
  const hasNoLeader = useHasNoLeader(true);
  useEffect(() => (loginName ? password : name).current?.focus(), []);
  const submit = (event: Event) => {
    event.preventDefault();
    action.run(() => logIn(name.current?.value ?? "", password.current?.value ?? ""));
  };
  return (
    <form class="stack" onSubmit={submit}>
      <p class="muted">The cluster at {endpoints.join(", ")} requires a user.</p>
      {hasNoLeader && <NoQuorum />}
      <Field label="User">
        <input ref={name} defaultValue={loginName} autocomplete="username" required />
      </Field>
      <Field label="Password">
        <input ref={password} type="password" autocomplete="current-password" />
      </Field>
      <ErrorNotice error={action.error} />
      {action.error?.kind === "unavailable" && (
        <p>
          A login needs a quorum, so the cluster probably has none. Start or reconnect its members.
          Each member's <code>/health</code> and <code>/metrics</code> need no login.
        </p>
      )}
      <button class="primary" aria-busy={action.isRunning}>
        Log in
      </button>
    </form>
  );
}

export function LoginGate() {
  const { user, loginName } = useSession();
  const { isLoginOutdated } = useStore(connection);
  return (
    <Gate title={user ? "Your login has ended" : "Log in"}>
      {user && (
        <p>
          {isLoginOutdated && "Users or roles have changed, which ends every login with a JWT. "}
          Log in as the same user to continue where you were.
        </p>
      )}
      <LoginForm />
      {loginName && (
        <button class="quiet" onClick={logOut}>
          Log out
        </button>
      )}
    </Gate>
  );
}
