// The banners that every page shows for alarms, a silent member and a lost quorum.
import { useEffect, useRef } from "preact/hooks";
import { api, toApiError } from "../api/index.ts";
import { connection, requireLeader } from "../api/transport.ts";
import { useBackgroundLoad, useIsOverdue, useLoad } from "../lib/load.ts";
import { href, useRoute } from "../lib/router.ts";
import { useSession } from "../lib/session.ts";
import { ALARM_EFFECTS, ALARM_KINDS } from "../maintenance/alarms.tsx";
import { Notice } from "../ui/index.ts";

const REFRESH_MS = 5000;

interface Status {
  alarms: string[];
  leader?: bigint;
  member?: bigint;
}

/** The status comes first, because listing the alarms needs a quorum and adds to the log. */
async function readStatus(signal: AbortSignal): Promise<Status> {
  try {
    const { errors, leader, header } = await api.status({}, signal);
    const alarms = errors.flatMap((error) => /alarm:\s*(\w+)/.exec(error)?.[1] ?? []);
    return { alarms, leader, member: header.member_id };
  } catch (thrown) {
    // Some versions of etcd report their status only to root.
    if (toApiError(thrown).kind !== "refused") throw thrown;
    const { alarms } = await api.alarm({ action: "GET" }, signal);
    return { alarms: alarms.map(({ alarm }) => alarm) };
  }
}

/** Asks without a login, while `isWanted` and until the member has a leader. */
export function useHasNoLeader(isWanted: boolean): boolean {
  const load = useLoad(async (signal) => isWanted && requireLeader(signal), [isWanted]);
  return load.error?.message === "no leader";
}

export function NoQuorum() {
  return (
    <Notice tone="warning">
      <strong>No quorum.</strong> The member has no leader, so it serves no write and no login. If
      this lasts, start or reconnect the other members.
    </Notice>
  );
}

export function StatusBanners() {
  const { data, error, isLoading } = useBackgroundLoad(readStatus, REFRESH_MS);
  const isSilent = useIsOverdue(isLoading) || error?.kind === "unavailable";
  const { user, mode } = useSession();
  const hasNoLeader = useHasNoLeader(isSilent && !user) || (!isSilent && data?.leader === 0n);
  const member = useRef(data?.member);
  useEffect(() => {
    const hasMoved = mode === "local" && !!member.current && member.current !== data?.member;
    member.current = data?.member;
    const failovers = connection.get().failovers + Number(hasMoved);
    connection.update({ isSilent, hasNoLeader, failovers });
  }, [isSilent, hasNoLeader, data?.member]);
  const { page } = useRoute();
  return (
    <>
      {hasNoLeader && <NoQuorum />}
      {isSilent && !hasNoLeader && (
        <Notice tone="warning">
          <strong>No answer.</strong> The member does not report its status, so this page may be out
          of date.
        </Notice>
      )}
      {ALARM_KINDS.filter((kind) => data?.alarms.includes(kind)).map((kind) => (
        <Notice key={kind} tone="bad">
          <strong>The alarm {kind} is active.</strong> {ALARM_EFFECTS[kind]}{" "}
          {page !== "overview" && <a href={href("overview")}>See the remedy</a>}
        </Notice>
      ))}
    </>
  );
}
