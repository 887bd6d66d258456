// Who uses the console: the session with `quorate console`, and the user of the cluster.
import { bool, list, message, text } from "../api/decode.ts";
import { api, toApiError } from "../api/index.ts";
import { call, connection, credentials, getJson } from "../api/transport.ts";
import { refreshBackground } from "./load.ts";
import { quote } from "./shell.ts";
import { readItem, writeItem } from "./storage.ts";
import { createStore, useStore } from "./store.ts";

export interface Session {
  /** "local" if `quorate console` serves the page, "member" if a member does. */
  mode: "local" | "member";
  isReadOnly: boolean;
  endpoints: string[];
  /** etcdctl with the flags that connect it to the cluster. */
  command: string;
  /** Empty while authentication is disabled, and until the cluster has named the user. */
  user: string;
  /** The name that was entered in the login form, if any. */
  loginName: string;
  /** Increases when the tab gets another user or cluster. The pages then forget what they hold. */
  visitor: number;
}

export const session = createStore<Session>({
  mode: "member",
  isReadOnly: false,
  endpoints: [],
  command: "etcdctl",
  user: "",
  loginName: "",
  visitor: 0,
});

export function useSession(): Session {
  return useStore(session);
}

// One proxy may serve several clusters, and none of them must be sent the token of another.
const sessionItem = () => `quorate-session ${location.pathname}`;
const loginItem = () => `quorate-login ${location.pathname}`;
const configuration = message({ mode: text, read_only: bool });
const localSession = message({ token: text, endpoints: list(text), command: text });
const savedLogin = message({ name: text, token: text });

const SECRET_PREFIX = "#secret=";

/**
 * Returns the one-time secret of the fragment `link`, if it has one, and puts `route` into the
 * address bar and the history instead.
 */
export function takeSecret(link: string, route: string): string | undefined {
  if (!link.startsWith(SECRET_PREFIX)) return undefined;
  history.replaceState(null, "", route.startsWith("#/") ? route : "#/overview");
  return link.slice(SECRET_PREFIX.length);
}

export async function startSession(secret: string | undefined) {
  await openSession(secret);
  if (session.get().mode === "member") setMemberEndpoint(location.origin);
  // A new link that is opened in another tab also admits this tab.
  addEventListener("storage", ({ key }) => key === sessionItem() && renewSession(undefined));
  const { name, token } = savedLogin(readItem("sessionStorage", loginItem()));
  credentials.token = token;
  session.update({ user: name, loginName: name });
}

/** Takes up the session of a new link. The page is not loaded again, so a draft survives. */
export function renewSession(secret: string | undefined) {
  // This fails only if the server does not answer, which the page then says.
  openSession(secret).catch(() => undefined);
}

async function openSession(secret: string | undefined) {
  const { mode, read_only: isReadOnly } = configuration(await getJson("config.json"));
  session.update({ mode: mode === "local" ? mode : "member", isReadOnly });
  if (mode !== "local") return;
  if (secret !== undefined) await redeem(secret);
  restoreLocalSession();
}

export function setMemberEndpoint(url: string) {
  session.update({ endpoints: [url], command: `etcdctl --endpoints ${quote(url)}` });
}

async function redeem(secret: string) {
  try {
    const granted = await call("session", { secret }, localSession);
    writeItem("localStorage", sessionItem(), granted);
  } catch (thrown) {
    // The link was used before. If this browser used it, the stored session is still valid.
    if (toApiError(thrown).isTransient) throw thrown;
  }
}

function restoreLocalSession() {
  const { token, endpoints, command } = localSession(readItem("localStorage", sessionItem()));
  if (!token) return connection.update({ needsSession: true });
  if (token === credentials.session) return;
  credentials.session = token;
  session.update({ endpoints, command });
  unlock();
  // The identity shows whether the new session has the same cluster and user.
  refreshBackground();
}

function unlock() {
  connection.update({ needsSession: false, needsLogin: false, epoch: connection.get().epoch + 1 });
}

/** The password stays in the tab's memory, because any change of users or roles outdates a JWT. */
export async function logIn(name: string, password: string) {
  const { token } = await api.authenticate({ name, password });
  Object.assign(credentials, { token, renew: () => logIn(name, password) });
  writeItem("sessionStorage", loginItem(), { name, token });
  const { user, visitor } = session.get();
  session.update({ user: name, loginName: name, visitor: visitor + Number(name !== user) });
  unlock();
}

/** Reloads the page, so that nothing that the user has read stays in memory. */
export function logOut() {
  writeItem("sessionStorage", loginItem(), undefined);
  location.reload();
}

/** The start of an equivalent command. etcdctl asks for the password. */
export function commandPrefix({ command, loginName }: Session): string {
  return loginName ? `${command} --user ${quote(loginName)}` : command;
}
