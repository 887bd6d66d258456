// The picture of the space. The table beside it has the same links for keyboards and screen readers.

import { useMemo, useRef } from "preact/hooks";
import type { UsageEntry } from "../../api/index.ts";
import { formatSize, plural } from "../../lib/format.ts";
import { useSize } from "../../values/virtual-list.tsx";
import { type Key, showKey, toKey } from "../key.ts";
import { Name } from "../parts.tsx";
import { layOut } from "./layout.ts";
import { totalBytes } from "./usage.ts";

const COLOURS = 5;
const LABEL_LENGTH_MIN = 64;
const LABEL_DEPTH_MIN = 42;

export interface Share {
  usage: UsageEntry;
  /** Absent for the sum of the entries that are too small to be listed. */
  href?: string;
}

export function colourOf(share: Share, index: number): string {
  return `var(--series-${share.href ? (index % COLOURS) + 1 : COLOURS + 1})`;
}

export function Treemap({ shares, within }: { shares: Share[]; within: Key }) {
  const element = useRef<HTMLDivElement>(null);
  const { width, height } = useSize(element);
  const tiles = useMemo(
    () => layOut(shares, ({ usage }) => totalBytes(usage), width, height),
    [shares, width, height],
  );
  return (
    <div class="treemap" ref={element} aria-hidden="true">
      {tiles.map(({ item, left, top, width, height }, index) => {
        const { usage, href } = item;
        const key = toKey(usage.key);
        const box = {
          left: `${left}px`,
          top: `${top}px`,
          width: `${width}px`,
          height: `${height}px`,
        };
        const sizes = `${formatSize(usage.live_bytes)} live, ${formatSize(usage.history_bytes)} history`;
        return (
          <a
            href={href}
            tabIndex={-1}
            title={`${href ? showKey(key) : "Other entries"}\n${sizes}`}
            style={{ ...box, "--colour": colourOf(item, index) }}
          >
            <span
              class="history"
              style={{ height: `${(100 * usage.history_bytes) / totalBytes(usage)}%` }}
            />
            {Math.max(width, height) >= LABEL_LENGTH_MIN &&
              Math.min(width, height) >= LABEL_DEPTH_MIN && (
                <span class={width < LABEL_LENGTH_MIN ? "label upright" : "label"}>
                  <strong class="truncate">
                    {href ? <Name of={key} within={within} /> : "Others"}
                  </strong>
                  <span class="truncate">
                    {formatSize(totalBytes(usage))}
                    {usage.is_directory && ` · ${plural(usage.keys, "key")}`}
                  </span>
                </span>
              )}
          </a>
        );
      })}
    </div>
  );
}
