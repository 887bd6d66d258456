// Who uses the console: the session with `quorate console`, and the user of the cluster.
import { bool, list, message, text } from "../api/decode.ts";
import { api, toApiError } from "../api/index.ts";
import { call, connection, credentials, getJson } from "../api/transport.ts";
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
}

export const session = createStore<Session>({
  mode: "member",
  isReadOnly: false,
  endpoints: [],
  command: "etcdctl",
  user: "",
  loginName: "",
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

export function hasSecret(): boolean {
  return location.hash.startsWith(SECRET_PREFIX);
}

/** Removes the one-time secret from the address bar and the history, and returns it. */
export function takeSecret(): string | undefined {
  if (!hasSecret()) return undefined;
  const secret = location.hash.slice(SECRET_PREFIX.length);
  history.replaceState(null, "", "#/overview");
  return secret;
}

export async function startSession(secret: string | undefined) {
  const { mode, read_only: isReadOnly } = configuration(await getJson("config.json"));
  if (mode === "local") {
    session.update({ mode, isReadOnly });
    if (secret !== undefined) await redeem(secret);
    restoreLocalSession();
    // A new link that is opened in another tab also admits this tab.
    addEventListener("storage", (event) => event.key === sessionItem() && restoreLocalSession());
  } else {
    session.update({ isReadOnly });
    setMemberEndpoint(location.origin);
  }
  const { name, token } = savedLogin(readItem("sessionStorage", loginItem()));
  credentials.token = token;
  session.update({ user: name, loginName: name });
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
  credentials.session = token || "none";
  session.update({ endpoints, command: command || "etcdctl" });
  connection.update({ needsSession: !token, needsLogin: false });
}

export async function logIn(name: string, password: string) {
  // The cluster would reject the request if it carried an expired token.
  credentials.token = "";
  const { token } = await api.authenticate({ name, password });
  credentials.token = token;
  writeItem("sessionStorage", loginItem(), { name, token });
  session.update({ user: name, loginName: name });
  connection.update({ needsLogin: false, epoch: connection.get().epoch + 1 });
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
