// The geometry of a chart. Its plot is a square of 100 by 100 units, which CSS stretches.
import type { Point } from "./samples.ts";

export interface Scale {
  start: number;
  end: number;
  /** The value at the top. The bottom is 0. */
  top: number;
}

/** The smallest round number that is at least `max`, and whose half is round too. */
export function roundTop(max: number): number {
  if (max <= 0) return 1;
  const magnitude = 10 ** Math.floor(Math.log10(max));
  return magnitude * ([1, 2, 3, 4, 6, 8].find((step) => step * magnitude >= max) ?? 10);
}

export function xOf({ start, end }: Scale, time: number): number {
  return ((time - start) / (end - start)) * 100;
}

/** An SVG path that is interrupted at unknown values. A single point becomes a dot. */
export function linePath(scale: Scale, points: Point[]): string {
  let isDrawing = false;
  let path = "";
  for (const { time, value } of points) {
    if (value !== undefined) {
      const at = `${xOf(scale, time).toFixed(2)} ${(100 - (value / scale.top) * 100).toFixed(2)}`;
      path += isDrawing ? `L${at}` : `M${at}h0`;
    }
    isDrawing = value !== undefined;
  }
  return path;
}
