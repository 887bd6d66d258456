// A small line chart. Its legend shows the latest values, or those under the pointer.
import { useState } from "preact/hooks";
import { formatTime } from "../lib/format.ts";
import { Panel } from "../ui/index.ts";
import type { Point } from "./samples.ts";
import { linePath, roundTop, xOf, type Scale } from "./scale.ts";

/** All series of a chart have points at the same times. */
export interface Series {
  name: string;
  color: string;
  points: Point[];
}

interface Props {
  title: string;
  unit: string;
  series: Series[];
  format: (value: number) => string;
  /** The axis reaches at least this value. */
  minTop?: number;
}

const MIN_SPAN_MS = 30_000;

export function Chart({ title, unit, series, format, minTop = 0 }: Props) {
  const [pointer, setPointer] = useState<number>();
  const times = series[0]?.points.map(({ time }) => time) ?? [];
  const end = times.at(-1) ?? 0;
  const values = series.flatMap(({ points }) => points.flatMap(({ value }) => value ?? []));
  const start = Math.min(times[0] ?? end, end - MIN_SPAN_MS);
  const scale: Scale = { start, end, top: roundTop(Math.max(minTop, ...values)) };
  const distances = times.map((time) => Math.abs(xOf(scale, time) - (pointer ?? 100)));
  const shown = distances.indexOf(Math.min(...distances));
  const hovered = pointer === undefined ? undefined : times[shown];
  const track = (event: PointerEvent) => {
    const { left, width } = (event.currentTarget as Element).getBoundingClientRect();
    setPointer(((event.clientX - left) / width) * 100);
  };
  const caption = <small class="muted">{hovered ? `at ${formatTime(hovered)}` : unit}</small>;
  return (
    <Panel title={title} actions={caption} class="chart">
      <div class="chart-y" aria-hidden="true">
        <span>{format(scale.top)}</span>
        <span>{format(scale.top / 2)}</span>
        <span>0</span>
      </div>
      <div class="chart-plot" onPointerMove={track} onPointerLeave={() => setPointer(undefined)}>
        <svg viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true">
          <path class="chart-grid" d="M0 0H100M0 50H100M0 100H100" />
          {hovered && <path class="chart-cursor" d={`M${xOf(scale, hovered)} 0V100`} />}
          {series.map(({ color, points }) => (
            <path class="chart-line" style={{ stroke: color }} d={linePath(scale, points)} />
          ))}
        </svg>
        {values.length === 0 && <span class="muted">No data yet</span>}
      </div>
      <div class="chart-x" aria-hidden="true">
        {[start, (start + end) / 2, end].map((time) => (
          <span>{formatTime(time)}</span>
        ))}
      </div>
      <dl class="chart-legend">
        {series.map(({ name, color, points }) => {
          const value = points[shown]?.value;
          return (
            <div>
              <dt class="muted truncate" title={name}>
                <Swatch color={color} />
                {name}
              </dt>
              <dd>{value === undefined ? "–" : format(value)}</dd>
            </div>
          );
        })}
      </dl>
    </Panel>
  );
}

export function Swatch({ color }: { color: string }) {
  return <span class="swatch" style={{ background: color }} />;
}

const SERIES_COLORS = 6;

export function seriesColor(index: number): string {
  return `var(--series-${(index % SERIES_COLORS) + 1})`;
}
