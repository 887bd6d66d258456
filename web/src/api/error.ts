// The errors of API calls, classified by what the page should do about them.

export type ErrorKind =
  /** The server that served the page does not answer. */
  | "disconnected"
  /** The server answers, but the cluster cannot serve the request now. */
  | "unavailable"
  /** `quorate console` does not know this browser. */
  | "session"
  /** The cluster wants a user to log in. */
  | "login"
  /** The user lacks a permission, or the console is read-only. */
  | "refused"
  | "compacted"
  /** The database has reached its quota. The write that raises the alarm may still be applied. */
  | "full"
  | "failed";

export class ApiError extends Error {
  constructor(
    readonly kind: ErrorKind,
    message: string,
    /** The gRPC status code, or 0 if the server sent none. */
    readonly code = 0,
  ) {
    super(message);
  }

  /** Whether the same request may succeed later. */
  get isTransient(): boolean {
    return this.kind === "disconnected" || this.kind === "unavailable";
  }

  /** Whether the request needs a new login or a new session. */
  get needsLogin(): boolean {
    return this.kind === "login" || this.kind === "session";
  }

  /** Whether a write that has failed so may have been applied nevertheless. */
  get isOutcomeOpen(): boolean {
    return (this.isTransient || this.kind === "full") && !isRejection(this);
  }
}

const DEADLINE_EXCEEDED = 4;
const PERMISSION_DENIED = 7;
const UNAVAILABLE = 14;
export const UNAUTHENTICATED = 16;

/** The gRPC codes with which a server rejects a write before it applies the write. */
const REJECTIONS = new Set([3, 5, 7, 9, 11, UNAUTHENTICATED]);

/**
 * Whether a failed write is known to have had no effect. A timeout or a lost connection leaves that
 * open, and so does a full database: etcd may apply the write that raises the alarm.
 */
export function isRejection(error: unknown): boolean {
  return error instanceof ApiError && REJECTIONS.has(error.code);
}

export interface ErrorBody {
  code?: number;
  grpc_code?: number;
  message?: string;
  session?: boolean;
}

/** Also classifies the reason of a cancelled watch, which has a message but no code. */
export function errorFromBody(body: ErrorBody): ApiError {
  const code = body.code ?? body.grpc_code ?? 0;
  const message = (body.message ?? "unknown error")
    .replace(/^rpc error: code = \w+ desc = /, "")
    .replace(/^(etcdserver: )?(mvcc: )?/, "");
  return new ApiError(body.session ? "session" : classify(code, message), message, code);
}

function classify(code: number, message: string): ErrorKind {
  const needsLogin =
    /^(user name is empty|invalid auth token|revision of auth store is old|authentication failed)/;
  if (code === UNAUTHENTICATED || needsLogin.test(message)) return "login";
  if (code === PERMISSION_DENIED || /^(auth: )?permission denied$/.test(message)) return "refused";
  if (code === UNAVAILABLE || code === DEADLINE_EXCEEDED) return "unavailable";
  if (message === "database space exceeded") return "full";
  return message.endsWith("required revision has been compacted") ? "compacted" : "failed";
}

export function toApiError(thrown: unknown): ApiError {
  if (thrown instanceof ApiError) return thrown;
  return new ApiError("failed", thrown instanceof Error ? thrown.message : String(thrown));
}
