// Finds out who the user is and what they may do, and keeps that up to date.
import { useLayoutEffect } from "preact/hooks";
import { loadAccount } from "../access/load.ts";
import { api } from "../api/index.ts";
import { connection, credentials } from "../api/transport.ts";
import { useBackgroundLoad } from "../lib/load.ts";
import { ownAccount } from "../lib/rights.ts";
import { session, setMemberEndpoint } from "../lib/session.ts";

/** etcd sends each read of a user or a role through its log. */
const REFRESH_MS = 30_000;

/** Only the cluster knows the user's name if a certificate or a flag identifies the user. */
async function identify(signal: AbortSignal) {
  try {
    const { user, is_auth_enabled, header, members } = await api.overview({}, signal);
    session.update({ user });
    // etcdctl cannot use the address of an HTTP proxy.
    const url = members.find(({ member }) => member.ID === header.member_id)?.member.clientURLs[0];
    if (url && session.get().mode === "member" && connection.get().isProxied)
      setMemberEndpoint(url);
    // A client certificate without a common name is accepted, but has no permissions.
    if (is_auth_enabled && !user && !credentials.token) connection.update({ needsLogin: true });
    ownAccount.update({ account: user ? await loadAccount(user, signal) : undefined });
  } finally {
    if (!signal.aborted) ownAccount.update({ isLoading: false });
  }
}

export function useIdentity() {
  useLayoutEffect(() => ownAccount.update({ isLoading: true, account: undefined }), []);
  useBackgroundLoad(identify, REFRESH_MS);
}
