// What fills the database: totals, a treemap with its table, and the largest keys.

import { useMemo } from "preact/hooks";
import type { UsageEntry, UsageResponse } from "../../api/index.ts";
import { formatCount, formatPercent, formatSize, plural } from "../../lib/format.ts";
import { Badge, Empty, Loaded, Panel, Stat } from "../../ui/index.ts";
import { levelCommand } from "../commands.ts";
import { usePageLoad } from "../hooks.ts";
import { ancestors, type Key, toKey } from "../key.ts";
import { Name, Path, ReadCommand, useLink, usePage } from "../parts.tsx";
import { colourOf, type Share, Treemap } from "./treemap.tsx";
import { loadUsage, remainder, totalBytes } from "./usage.ts";
import "./space.css";

interface TableProps {
  shares: Share[];
  usage: UsageResponse;
  within?: Key;
}

/** With `within`, the rows are the entries of the treemap. Otherwise they are the largest keys. */
function ShareTable({ shares, usage, within }: TableProps) {
  const isLevel = within !== undefined;
  const hasHistory = !usage.is_history_unknown;
  return (
    <table>
      <thead>
        <tr>
          <th>{isLevel ? "Name" : "Key"}</th>
          {isLevel && <th class="number">Keys</th>}
          <th class="number">Live</th>
          {hasHistory && <th class="number">History</th>}
          <th class="number">Share</th>
        </tr>
      </thead>
      <tbody>
        {shares.map((share, index) => (
          <tr>
            <td class="name truncate">
              {isLevel && (
                <span class="tile-sample" style={{ "--colour": colourOf(share, index) }} />
              )}
              {share.href && share.usage.keys === 0 && (
                <>
                  <Badge>deleted</Badge>{" "}
                </>
              )}
              {share.href ? (
                <a href={share.href}>
                  <Name of={toKey(share.usage.key)} within={within} />
                </a>
              ) : (
                plural(usage.total_entries - usage.entries.length, "other entry", "other entries")
              )}
            </td>
            {isLevel && <td class="number">{formatCount(share.usage.keys)}</td>}
            <td class="number">{formatSize(share.usage.live_bytes)}</td>
            {hasHistory && <td class="number">{formatSize(share.usage.history_bytes)}</td>}
            <td class="number">
              {formatPercent(totalBytes(share.usage) / totalBytes(usage.total))}
            </td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}

function Totals({ usage: { total, is_history_unknown } }: { usage: UsageResponse }) {
  const revisions = `${plural(total.history_revisions, "old version")}, until compaction`;
  return (
    <dl class="stats">
      <Stat
        label="Keys"
        detail={total.keys > 0 && `${formatSize(total.live_bytes / total.keys)} on average`}
      >
        {formatCount(total.keys)}
      </Stat>
      <Stat label="Live" detail="The current keys and values">
        {formatSize(total.live_bytes)}
      </Stat>
      <Stat label="History" detail={is_history_unknown ? "etcd does not report it" : revisions}>
        {is_history_unknown ? "Unknown" : formatSize(total.history_bytes)}
      </Stat>
    </dl>
  );
}

function Usage({ usage, within }: { usage: UsageResponse; within: Key }) {
  const link = useLink();
  const toShare = (entry: UsageEntry): Share => ({
    usage: entry,
    href: link(entry.is_directory ? { view: "space", prefix: entry.key } : { key: entry.key }),
  });
  const shares = useMemo(() => {
    const rest = remainder(usage);
    return [...usage.entries.map(toShare), ...(rest ? [{ usage: rest }] : [])];
  }, [usage]);
  if (shares.length === 0) return <Empty title="Nothing is stored here" />;
  const legend = !usage.is_history_unknown && (
    <small class="row muted">
      <span>
        <span class="tile-sample" /> Live
      </span>
      <span>
        <span class="tile-sample history" /> History
      </span>
    </small>
  );
  return (
    <>
      <Totals usage={usage} />
      <div class="key-space grow">
        <Panel title="Map" actions={legend} class="map">
          <Treemap shares={shares} within={within} />
        </Panel>
        <Panel title="Entries" flush>
          <ShareTable shares={shares} usage={usage} within={within} />
        </Panel>
        <Panel title="Largest keys" flush>
          <ShareTable shares={usage.largest.map(toShare)} usage={usage} />
        </Panel>
      </div>
    </>
  );
}

export function SpaceView({ prefix }: { prefix: Key }) {
  const { separator } = usePage();
  const link = useLink();
  const load = usePageLoad((signal) => loadUsage(prefix, separator, signal), [prefix, separator]);
  return (
    <>
      <nav class="row" aria-label="Prefix" aria-busy={load.isLoading}>
        {prefix ? <a href={link({ view: "space" })}>All keys</a> : <strong>All keys</strong>}
        {prefix && <span class="muted">›</span>}
        <Path of={prefix} view="space" />
      </nav>
      <Loaded load={load} needs="Your roles do not allow you to read this prefix.">
        {(usage) => <Usage usage={usage} within={ancestors(prefix, separator).at(-1) ?? ""} />}
      </Loaded>
      <ReadCommand of={levelCommand("du", prefix, separator)} />
    </>
  );
}
