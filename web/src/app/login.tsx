// What the console shows until it has a session and a user.
import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { useAction } from "../lib/load.ts";
import { logIn, logOut, useSession } from "../lib/session.ts";
import { Dialog, ErrorNotice, Field } from "../ui/index.ts";
import { Brand } from "./layout.tsx";

export function Gate({ title, children }: { title: string; children: ComponentChildren }) {
  useEffect(() => void (document.title = `${title} – Quorate`), [title]);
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

export function SessionHelp() {
  return (
    <>
      <p>This browser has no session with the console. Each link works only once.</p>
      <p>
        Press <kbd>Enter</kbd> in the terminal that runs <code>quorate console</code>, and open the
        link that it prints.
      </p>
    </>
  );
}

export function LoginForm() {
  const { endpoints, loginName } = useSession();
  const name = useRef<HTMLInputElement>(null);
  const password = useRef<HTMLInputElement>(null);
  const action = useAction();
  useEffect(() => (loginName ? password : name).current?.focus(), []);
  const submit = (event: Event) => {
    event.preventDefault();
    action.run(() => logIn(name.current?.value ?? "", password.current?.value ?? ""));
  };
  return (
    <form class="stack" onSubmit={submit}>
      <p class="muted">The cluster at {endpoints.join(", ")} requires a user.</p>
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

export function ExpiredDialog() {
  return (
    <Dialog title="Your login has expired" onClose={() => undefined}>
      <LoginForm />
      <button class="quiet" onClick={logOut}>
        Log out
      </button>
    </Dialog>
  );
}
