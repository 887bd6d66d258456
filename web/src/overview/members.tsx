// The table of members. A member that does not answer keeps its row.
import { formatCount, formatId, formatPercent, formatSize } from "../lib/format.ts";
import { Badge, Meter, type Tone } from "../ui/index.ts";
import { seriesColor, Swatch } from "./chart.tsx";
import { productOf, quotaFraction, type MemberSummary } from "./summary.ts";

const TONES: Record<string, Tone> = {
  healthy: "good",
  unstarted: "warning",
  unknown: "warning",
  unreachable: "bad",
  "no leader": "bad",
  "not serving": "bad",
  diverged: "bad",
};

const UNKNOWN = <span class="muted">–</span>;

export function MemberTable({ members, isStale }: { members: MemberSummary[]; isStale: boolean }) {
  return (
    <table class="members">
      <thead>
        <tr>
          <th>Name</th>
          <th>State</th>
          <th>Role</th>
          <th>ID</th>
          <th>Client URL</th>
          <th>Product</th>
          <th class="number">Lag</th>
          <th class="number">Watchers</th>
          <th class="number">Size</th>
          <th>Quota</th>
        </tr>
      </thead>
      <tbody>
        {members.map((member, i) => (
          <MemberRow key={member.member.ID} of={member} color={seriesColor(i)} isStale={isStale} />
        ))}
      </tbody>
    </table>
  );
}

function MemberRow({ of, color, isStale }: { of: MemberSummary; color: string; isStale: boolean }) {
  const { name, member, condition, role, status, lag, counters, space } = of;
  const fraction = quotaFraction(of);
  return (
    <tr>
      <th scope="row">
        <Swatch color={color} />
        {name}
      </th>
      <td>
        {isStale ? (
          <Badge>was {condition}</Badge>
        ) : (
          <Badge tone={TONES[condition]}>{condition}</Badge>
        )}
      </td>
      <td>{role === "leader" ? <strong>{role}</strong> : role}</td>
      <td class="mono muted">{formatId(member.ID)}</td>
      <td class="mono muted">
        {member.clientURLs.map((url) => (
          <div>{url}</div>
        ))}
      </td>
      <td>{productOf(of) ?? UNKNOWN}</td>
      <td class="number" title="Committed log entries that the member has not applied">
        {status ? formatCount(lag) : UNKNOWN}
      </td>
      <td class="number">{counters ? formatCount(counters.watchers) : UNKNOWN}</td>
      <td class="number">{space ? formatSize(space.used) : UNKNOWN}</td>
      <td>
        {space?.quota ? (
          <>
            <Meter fraction={fraction} /> {formatPercent(fraction)}
          </>
        ) : (
          UNKNOWN
        )}
      </td>
    </tr>
  );
}
