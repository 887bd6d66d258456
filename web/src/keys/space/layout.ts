// Divides a rectangle among entries in proportion to their sizes.

import { hierarchy, treemap, treemapSquarify } from "d3-hierarchy";

export interface Tile<T> {
  item: T;
  left: number;
  top: number;
  width: number;
  height: number;
}

/** Items of size 0 get no tile. The tiles are in the order of the items. */
export function layOut<T>(
  items: T[],
  size: (item: T) => number,
  width: number,
  height: number,
): Tile<T>[] {
  interface Datum {
    item?: T;
    children?: Datum[];
  }
  const children = items.filter((item) => size(item) > 0).map((item) => ({ item }));
  const root = hierarchy<Datum>({ children }).sum(({ item }) => (item ? size(item) : 0));
  const tiling = treemap<Datum>().size([width, height]).tile(treemapSquarify.ratio(1.4));
  return (tiling(root).children ?? []).flatMap(({ data: { item }, x0, x1, y0, y1 }) =>
    item ? [{ item, left: x0, top: y0, width: x1 - x0, height: y1 - y0 }] : [],
  );
}
