// Sends requests to the server that served the page, and tracks whether it accepts them.
//
// Invariant: once a login or a session is known to have ended, streams deliver nothing more, and
// only requests that start a new one are sent. etcd would keep an open watch running.
import { createStore } from "../lib/store.ts";
import { encode, type Decoder } from "./decode.ts";
import { ApiError, errorFromBody, UNAUTHENTICATED, type ErrorBody } from "./error.ts";

export const credentials = {
  session: "none",
  token: "",
  /** Logs in again, if the tab still has the password. */
  renew: undefined as (() => Promise<void>) | undefined,
};

export const connection = createStore({
  isDisconnected: false,
  /** Whether an HTTP proxy has added its headers to a response. */
  isProxied: false,
  needsSession: false,
  needsLogin: false,
  /** Whether the login has ended because users or roles changed, which outdates every JWT. */
  isLoginOutdated: false,
  /** Whether the member leaves the regular request for its status unanswered. */
  isSilent: false,
  hasNoLeader: false,
  /** Increases when `quorate console` has turned to another member. */
  failovers: 0,
  /** Increases after a login or a reconnection. Loads that failed are then repeated. */
  epoch: 0,
});

const LOGIN_PATHS = ["session", "v3/auth/authenticate"];

let renewal: Promise<void> | undefined;

export function isLocked({ needsSession, needsLogin } = connection.get()): boolean {
  return needsSession || needsLogin;
}

function refuseIfLocked() {
  if (!isLocked()) return;
  const kind = connection.get().needsSession ? "session" : "login";
  throw new ApiError(kind, `the ${kind} has ended`, UNAUTHENTICATED);
}

export async function call<T>(
  path: string,
  request: object,
  decode: Decoder<T>,
  signal?: AbortSignal,
): Promise<T> {
  const response = await post(path, request, signal);
  return decode(JSON.parse(await overNetwork(response.text(), signal)));
}

/** Yields the messages of a streaming call. Leaving the loop closes the stream. */
export async function* stream<T>(
  path: string,
  request: object,
  decode: Decoder<T>,
  signal?: AbortSignal,
): AsyncGenerator<T> {
  const { token } = credentials;
  const response = await post(path, request, signal);
  if (!response.body) return;
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  // Cancelling fails if the stream is already broken, which the loop reports.
  const cancel = () => void reader.cancel().catch(() => undefined);
  const unsubscribe = connection.subscribe(() => isLocked() && cancel());
  try {
    let partial = "";
    for (;;) {
      const { value } = await reader.read().catch((error: unknown) => {
        // A proxy cuts idle streams, so only the next request shows whether the server is gone.
        throw signal?.aborted ? error : interrupted();
      });
      const lines = (value ?? "\n").split("\n");
      lines[0] = partial + lines[0];
      partial = lines.pop() ?? "";
      for (const line of lines.filter((line) => line.trim())) {
        refuseIfLocked();
        const { result, error } = parseLine(line);
        if (error) throw noteError(errorFromBody(error), token);
        yield decode(result);
      }
      if (value === undefined) return refuseIfLocked();
    }
  } finally {
    unsubscribe();
    cancel();
  }
}

const interrupted = () => new ApiError("unavailable", "the connection was interrupted");

function parseLine(line: string): { result?: unknown; error?: ErrorBody } {
  try {
    return JSON.parse(line) as object;
  } catch {
    // Over HTTP/1.0, a proxy cannot tell a broken stream from one that has ended.
    throw interrupted();
  }
}

/** Asks for a session or a login if the error calls for one. `token` is the token that was sent. */
export function noteError(error: ApiError, token: string): ApiError {
  if (error.kind === "session") connection.update({ needsSession: true });
  if (error.kind !== "login") return error;
  if (token !== credentials.token) return supersededLogin();
  const isLoginOutdated = error.message === "revision of auth store is old";
  const end = () => connection.update({ needsLogin: true, isLoginOutdated });
  if (isLoginOutdated && credentials.renew) {
    renewal ??= credentials
      .renew()
      .catch(end)
      .finally(() => (renewal = undefined));
    return supersededLogin();
  }
  if (!isLocked()) end();
  return error;
}

const supersededLogin = () =>
  new ApiError("unavailable", "the request was sent before the last login", UNAUTHENTICATED);

/**
 * Fails at once with "no leader" if that is so. It needs no login, whereas a member without a quorum
 * takes seconds to refuse any other request of an unknown user. Only streams ask for a leader
 * through `quorate console`.
 */
export async function requireLeader(signal: AbortSignal) {
  const request = { create_request: { key: Uint8Array.of(0) } };
  const response = await send("v3/watch", request, { "Grpc-Metadata-Hasleader": "true" }, signal);
  if (!response.ok) throw await readError(response);
  await response.body?.cancel();
}

export async function getJson(path: string): Promise<unknown> {
  const response = await overNetwork(fetch(path, { cache: "no-store" }));
  if (!response.ok) throw await readError(response);
  noteAnswer();
  connection.update({ isProxied: response.headers.has("Server") || response.headers.has("Via") });
  return response.json();
}

async function post(
  path: string,
  request: object,
  signal?: AbortSignal,
  mayRepeat = true,
): Promise<Response> {
  const isLogin = LOGIN_PATHS.includes(path);
  if (!isLogin && renewal) await renewal;
  if (!isLogin) refuseIfLocked();
  // The cluster would reject a login that carried an expired token.
  const token = isLogin ? "" : credentials.token;
  const response = await send(path, request, token ? { Authorization: token } : {}, signal);
  if (response.ok) return response;
  const refusal = await readError(response);
  if (isLogin && refusal.kind === "login") throw refusal;
  const error = noteError(refusal, token);
  // A request whose token was refused has had no effect, so the new token may repeat it.
  if (error !== refusal && mayRepeat) return post(path, request, signal, false);
  throw error;
}

async function send(path: string, request: object, more: object, signal?: AbortSignal) {
  const headers = {
    "Content-Type": "application/json",
    "X-Console-Session": credentials.session,
    ...more,
  };
  const options = { method: "POST", headers, body: encode(request), signal };
  const response = await overNetwork(fetch(path, options), signal);
  noteAnswer();
  return response;
}

const MAX_ERROR_CHARACTERS = 200;

/** What a status means if a proxy has sent it. */
const PROXY_ERRORS: Record<number, string> = {
  401: "the proxy wants its own login, which cannot be combined with the cluster's; in nginx, set auth_basic off",
  413: "the request is too large for the proxy; in nginx, set client_max_body_size 16m",
  502: "the proxy cannot reach the server; start the server, or check proxy_pass in nginx",
  504: "the proxy has stopped waiting for the server; in nginx, set proxy_read_timeout 1h",
};

async function readError(response: Response): Promise<ApiError> {
  const body = await overNetwork(response.text());
  try {
    // A stream that fails before its first message wraps the error.
    const json = JSON.parse(body) as ErrorBody & { error?: ErrorBody | string };
    return errorFromBody(typeof json.error === "object" ? json.error : json);
  } catch {
    // The response is not from the gateway. A proxy in front of it may have sent it.
    const kind = response.status >= 502 ? "unavailable" : "failed";
    const excerpt = body.trim().slice(0, MAX_ERROR_CHARACTERS);
    return new ApiError(
      kind,
      PROXY_ERRORS[response.status] ?? `HTTP ${response.status} ${excerpt}`.trim(),
    );
  }
}

async function overNetwork<T>(operation: Promise<T>, signal?: AbortSignal): Promise<T> {
  try {
    return await operation;
  } catch (error) {
    const isTimeout = error instanceof DOMException && error.name === "TimeoutError";
    if (isTimeout) throw new ApiError("unavailable", "the server did not answer in time");
    if (signal?.aborted) throw error;
    connection.update({ isDisconnected: true });
    throw new ApiError("disconnected", "the server does not answer");
  }
}

function noteAnswer() {
  const { isDisconnected, epoch } = connection.get();
  if (isDisconnected) connection.update({ isDisconnected: false, epoch: epoch + 1 });
}
