// The tables of the Top view.
import type { ComponentChildren } from "preact";
import type { SlowRequest, Traffic } from "../api/index.ts";
import { asText, equalBytes, prefixEnd, showBytes } from "../lib/bytes.ts";
import { formatDuration, formatPercent, formatRate, formatSize } from "../lib/format.ts";
import { hrefWith } from "../lib/router.ts";
import { Bytes, Empty, Meter } from "../ui/index.ts";
import { COLUMNS, weightOf, type Column } from "./traffic.ts";

const HEADINGS: Record<Column, string> = {
  writes: "Writes",
  write_bytes: "Write bytes",
  reads: "Reads",
  read_bytes: "Read bytes",
  watch_events: "Watch events",
  watch_bytes: "Watch bytes",
};

export function prefixCell(name: Uint8Array) {
  if (!name.length) return <span class="muted">All keys at once</span>;
  return (
    <a href={hrefWith({ prefix: name })}>
      <Bytes value={name} />
    </a>
  );
}

export function userCell(name: Uint8Array) {
  return name.length ? <Bytes value={asText(name) ?? name} /> : <span class="muted">No user</span>;
}

interface Props {
  heading: string;
  /** Sorted by `order`. */
  rows: Traffic[];
  name: (name: Uint8Array) => ComponentChildren;
  order: Column | undefined;
  isWritesOnly: boolean;
}

export function TrafficTable({ heading, rows, name, order, isWritesOnly }: Props) {
  if (!rows.length) return <Empty title="No traffic" />;
  const columns = COLUMNS.filter((column) => !isWritesOnly || column.startsWith("write"));
  const total = rows.reduce((sum, row) => sum + weightOf(row, order), 0);
  const sortHeading = (label: string, column?: Column) => (
    <th class="number" aria-sort={column === order ? "descending" : undefined}>
      <a href={hrefWith({ sort: column })}>{label}</a>
    </th>
  );
  return (
    <table class="traffic">
      <thead>
        <tr>
          <th>{heading}</th>
          {sortHeading("Share")}
          {columns.map((column) => sortHeading(HEADINGS[column], column))}
        </tr>
      </thead>
      <tbody>
        {rows.map((row) => (
          <tr key={showBytes(row.name)}>
            <td class="truncate">{name(row.name)}</td>
            <td class="number">
              <Share fraction={weightOf(row, order) / (total || 1)} />
            </td>
            {columns.map((column) => {
              const format = column.endsWith("bytes") ? formatSize : formatRate;
              const cell = row[column] ? format(row[column]) : <span class="muted">–</span>;
              return <td class="number">{cell}</td>;
            })}
          </tr>
        ))}
      </tbody>
    </table>
  );
}

function Share({ fraction }: { fraction: number }) {
  return (
    <>
      <Meter fraction={fraction} />
      <span class="traffic-share">{formatPercent(fraction)}</span>
    </>
  );
}

export function SlowTable({ requests }: { requests: SlowRequest[] }) {
  if (!requests.length) return <Empty title="No requests" />;
  return (
    <table class="slowest">
      <thead>
        <tr>
          <th>Method</th>
          <th>Keys</th>
          <th>User or host</th>
          <th>Client</th>
          <th class="number">Response</th>
          <th class="number">Duration</th>
        </tr>
      </thead>
      <tbody>
        {requests.map((request) => (
          <tr>
            <td class="truncate">{request.method}</td>
            <td class="truncate">
              <RequestKeys request={request} />
            </td>
            <td class="truncate">
              <Bytes value={request.user} />
            </td>
            <td class="truncate mono muted">{request.client}</td>
            <td class="number">{formatSize(request.response_bytes)}</td>
            <td class="number">{formatDuration(request.duration_us / 1000)}</td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}

function RequestKeys({ request: { key, range_end: end } }: { request: SlowRequest }) {
  const isOpenEnded = equalBytes(end, Uint8Array.of(0));
  if (isOpenEnded && equalBytes(key, end)) return <span class="muted">All keys</span>;
  if (!end.length) return <Bytes value={key} />;
  const isPrefix = equalBytes(end, prefixEnd(key));
  return (
    <>
      <Bytes value={key} />
      <span class="muted">{isPrefix ? " (prefix)" : isOpenEnded ? " and above" : " up to "}</span>
      {!isPrefix && !isOpenEnded && <Bytes value={end} />}
    </>
  );
}
