// Sends requests to the server that served the page, and tracks whether it accepts them.
import { createStore } from "../lib/store.ts";
import { encode, type Decoder } from "./decode.ts";
import { ApiError, errorFromBody, type ErrorBody } from "./error.ts";

export const credentials = { session: "none", token: "" };

export const connection = createStore({
  isDisconnected: false,
  needsSession: false,
  needsLogin: false,
  /** Increases after a login or a reconnection. Loads that failed are then repeated. */
  epoch: 0,
});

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
  try {
    let partial = "";
    for (;;) {
      const { value } = await overNetwork(reader.read(), signal);
      const lines = (value ?? "\n").split("\n");
      lines[0] = partial + lines[0];
      partial = lines.pop() ?? "";
      for (const line of lines.filter((line) => line.trim())) {
        const { result, error } = JSON.parse(line) as { result?: unknown; error?: ErrorBody };
        if (error) throw noteError(errorFromBody(error), token);
        yield decode(result);
      }
      if (value === undefined) return;
    }
  } finally {
    // Cancelling fails if the stream is already broken, which the loop has reported.
    reader.cancel().catch(() => undefined);
  }
}

/** Asks for a session or a login if the error calls for one. `token` is the token that was sent. */
export function noteError(error: ApiError, token: string): ApiError {
  if (error.kind === "session") connection.update({ needsSession: true });
  if (error.kind !== "login") return error;
  if (token !== credentials.token) {
    return new ApiError("unavailable", "the request was sent before the last login");
  }
  connection.update({ needsLogin: true });
  return error;
}

export async function getJson(path: string): Promise<unknown> {
  const response = await overNetwork(fetch(path, { cache: "no-store" }));
  if (!response.ok) throw await readError(response);
  noteAnswer();
  return response.json();
}

async function post(path: string, request: object, signal?: AbortSignal): Promise<Response> {
  const { session, token } = credentials;
  const headers: Record<string, string> = {
    "Content-Type": "application/json",
    "X-Console-Session": session,
  };
  if (token) headers.Authorization = token;
  const options = { method: "POST", headers, body: encode(request), signal };
  const response = await overNetwork(fetch(path, options), signal);
  noteAnswer();
  if (!response.ok) throw noteError(await readError(response), token);
  return response;
}

const MAX_ERROR_CHARACTERS = 200;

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
    return new ApiError(kind, `HTTP ${response.status} ${excerpt}`.trim());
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
