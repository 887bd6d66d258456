// The banner that shows the cluster's alarms on every page.
import { api, toApiError } from "../api/index.ts";
import { useBackgroundLoad } from "../lib/load.ts";
import { href, useRoute } from "../lib/router.ts";
import { ALARM_EFFECTS, ALARM_KINDS } from "../maintenance/alarms.tsx";
import { Notice } from "../ui/index.ts";

const REFRESH_MS = 5000;

/** The status comes first, because listing the alarms needs a quorum and adds to the log. */
async function activeAlarms(signal: AbortSignal): Promise<string[]> {
  try {
    const { errors } = await api.status({}, signal);
    return errors.flatMap((error) => /alarm:\s*(\w+)/.exec(error)?.[1] ?? []);
  } catch (thrown) {
    // Some versions of etcd report their status only to root.
    if (toApiError(thrown).kind !== "refused") throw thrown;
    return (await api.alarm({ action: "GET" }, signal)).alarms.map(({ alarm }) => alarm);
  }
}

export function AlarmBanner() {
  const { data = [] } = useBackgroundLoad(activeAlarms, REFRESH_MS);
  const { page } = useRoute();
  return (
    <>
      {ALARM_KINDS.filter((kind) => data.includes(kind)).map((kind) => (
        <Notice key={kind} tone="bad">
          <strong>The alarm {kind} is active.</strong> {ALARM_EFFECTS[kind]}{" "}
          {page !== "overview" && <a href={href("overview")}>See the remedy</a>}
        </Notice>
      ))}
    </>
  );
}
