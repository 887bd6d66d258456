// Lists and disarms alarms.
import { api, type Alarm, type MemberState } from "../api/index.ts";
import { formatId, plural } from "../lib/format.ts";
import { href } from "../lib/router.ts";
import { isAboutSpace } from "../overview/summary.ts";
import { Confirm, type Outcome } from "../ui/confirm.tsx";
import { Badge, Command, Notice } from "../ui/index.ts";

export const ALARM_KINDS = ["CORRUPT", "NOSPACE"] as const;

export const ALARM_EFFECTS = {
  CORRUPT: "A member's data is damaged or differs, so requests may be rejected.",
  NOSPACE: "The database has reached its quota, so keys can only be read and deleted.",
};

export function AlarmList({ alarms, members }: { alarms: Alarm[]; members: MemberState[] }) {
  const nameOf = (id: bigint) => members.find(({ member }) => member.ID === id)?.member.name;
  return (
    <>
      {alarms.map(({ alarm, memberID }) => (
        <p>
          <Badge tone="bad">{alarm}</Badge> on {nameOf(memberID) || `member ${formatId(memberID)}`}
        </p>
      ))}
    </>
  );
}

async function read(signal: AbortSignal) {
  const { members, diagnosis } = await api.overview({}, signal);
  const { alarms } = await api.alarm({ action: "GET" }, signal);
  // etcd lists the alarms in a random order.
  alarms.sort((a, b) => a.alarm.localeCompare(b.alarm) || Number(a.memberID - b.memberID));
  return { members, alarms, space: diagnosis.findings.find(isAboutSpace) };
}

export function DisarmDialog(outcome: Outcome) {
  return (
    <Confirm
      {...outcome}
      title="Disarm these alarms?"
      verb="Disarm"
      isDangerous
      read={read}
      basis={({ alarms }) => alarms}
      obstacle={({ alarms }) => !alarms.length && "No alarm is active any more."}
      apply={async ({ alarms }) => {
        for (const alarm of alarms) await api.alarm({ action: "DEACTIVATE", ...alarm });
        return `Disarmed ${plural(alarms.length, "alarm")}.`;
      }}
    >
      {({ alarms, members, space }) => (
        <>
          <AlarmList alarms={alarms} members={members} />
          <p>Disarming does not remove the cause of an alarm.</p>
          {alarms.some(({ alarm }) => alarm === "CORRUPT") && (
            <Notice tone="warning">
              Unless the damaged member has been replaced, clients may then read wrong data.
            </Notice>
          )}
          {space && (
            <Notice tone="warning">
              {space.evidence.map((line) => (
                <div>{line}</div>
              ))}
              While the database is full, NOSPACE returns. The{" "}
              <a href={href("overview")}>overview</a> shows how to free space.
            </Notice>
          )}
          <Command of={{ run: "alarm disarm" }} />
        </>
      )}
    </Confirm>
  );
}
