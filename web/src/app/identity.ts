// Finds out who the user is and what they may do, and keeps that up to date.
import { useLayoutEffect } from "preact/hooks";
import { type Account, loadAccount } from "../access/load.ts";
import { ROOT } from "../access/rules.ts";
import { api, toApiError } from "../api/index.ts";
import { connection, credentials } from "../api/transport.ts";
import { useBackgroundLoad } from "../lib/load.ts";
import { ownAccount } from "../lib/rights.ts";
import { session, setMemberEndpoint } from "../lib/session.ts";

/** etcd sends each read of a user or a role through its log. */
const REFRESH_MS = 30_000;

let last: { session: string; identity: string } | undefined;

/** A new link may lead to another cluster or user, who must not get the page of the old one. */
function noteIdentity(cluster: bigint, user: string) {
  const identity = `${cluster} ${user}`;
  const isOther = !!last && last.session !== credentials.session && last.identity !== identity;
  last = { session: credentials.session, identity };
  session.update({ user, visitor: session.get().visitor + Number(isOther) });
}

/** Only the cluster knows the user's name if a certificate or a flag identifies the user. */
async function identify(signal: AbortSignal) {
  try {
    const { user: named, is_auth_enabled, header, members } = await api.overview({}, signal);
    // After a restart, `quorate console` cannot tell whose token of etcd the browser has.
    const user = named || (is_auth_enabled ? session.get().loginName : "");
    noteIdentity(header.cluster_id, user);
    // etcdctl cannot use the address of an HTTP proxy.
    const url = members.find(({ member }) => member.ID === header.member_id)?.member.clientURLs[0];
    if (url && session.get().mode === "member" && connection.get().isProxied)
      setMemberEndpoint(url);
    // A client certificate without a common name is accepted, but has no permissions.
    if (is_auth_enabled && !user && !credentials.token) connection.update({ needsLogin: true });
    const account = user ? await loadAccount(user, signal) : undefined;
    ownAccount.update({ account });
    if (account && credentials.token) await checkToken(account, signal);
  } catch (thrown) {
    const { kind, message } = toApiError(thrown);
    // A JWT outlives its user.
    if (message === "user name not found") connection.update({ needsLogin: true });
    // Without a quorum the rights stay as they were, because root then needs the snapshot.
    const isRefused = session.get().user && (kind === "refused" || kind === "failed");
    if (isRefused && !signal.aborted) ownAccount.update({ account: { roles: [], grants: [] } });
    throw thrown;
  } finally {
    if (!signal.aborted) ownAccount.update({ isLoading: false });
  }
}

/** Only a request for keys shows that a JWT is outdated, and an open watch makes none. */
async function checkToken({ roles, grants }: Account, signal: AbortSignal) {
  const readable = grants.find(({ permType }) => permType !== "WRITE")?.key;
  const key = roles.includes(ROOT) ? Uint8Array.of(0) : readable;
  // The transport acts on a refused token. Any other error says nothing about the login.
  if (key) await api.range({ key, count_only: true, serializable: true }, signal).catch(() => 0);
}

export function useIdentity() {
  useLayoutEffect(() => ownAccount.update({ isLoading: true, account: undefined }), []);
  useBackgroundLoad(identify, REFRESH_MS);
}
