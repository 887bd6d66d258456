// A scrolling list of rows of equal height that renders only the visible rows.

import type { ComponentChildren, JSX, RefObject } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";

/** Rows above and below the visible ones, so that scrolling does not show gaps. */
const MARGIN_ROWS = 12;

export function useSize(element: RefObject<HTMLElement | null>) {
  const [size, setSize] = useState({ width: 0, height: 0 });
  useLayoutEffect(() => {
    const target = element.current;
    if (!target) return;
    const measure = () => setSize({ width: target.clientWidth, height: target.clientHeight });
    const observer = new ResizeObserver(measure);
    observer.observe(target);
    measure();
    return () => observer.disconnect();
  }, []);
  return size;
}

interface Props {
  count: number;
  rowHeight: number;
  /** Renders one row, which must use `style` to take its place. */
  row: (index: number, style: Record<string, string>) => ComponentChildren;
  /** This row is always rendered, and it is scrolled into view whenever `id` changes. */
  cursor?: { index: number; id: unknown };
  attributes: JSX.IntrinsicElements["div"];
}

export function VirtualList({ count, rowHeight, row, cursor, attributes }: Props) {
  const element = useRef<HTMLDivElement>(null);
  const { height } = useSize(element);
  const [topRow, setTopRow] = useState(0);
  const onScroll = () => setTopRow(Math.floor((element.current?.scrollTop ?? 0) / rowHeight));
  useLayoutEffect(() => {
    const list = element.current;
    if (!list || !cursor) return;
    const top = cursor.index * rowHeight;
    const nearest = Math.min(top, Math.max(list.scrollTop, top + rowHeight - list.clientHeight));
    const isFar = Math.abs(nearest - list.scrollTop) > 2 * rowHeight;
    list.scrollTop = isFar ? top - list.clientHeight / 3 : nearest;
    onScroll();
  }, [cursor?.id]);

  const first = Math.max(0, Math.min(topRow, count) - MARGIN_ROWS);
  const end = Math.min(count, topRow + Math.ceil(height / rowHeight) + MARGIN_ROWS);
  const indexes = Array.from({ length: end - first }, (_, offset) => first + offset);
  if (cursor && cursor.index < first) indexes.unshift(cursor.index);
  if (cursor && cursor.index >= end) indexes.push(cursor.index);
  const place = (index: number) => ({ top: `${index * rowHeight}px`, height: `${rowHeight}px` });
  return (
    <div tabIndex={0} {...attributes} ref={element} onScroll={onScroll}>
      <div class="virtual-rows" role="presentation" style={{ height: `${count * rowHeight}px` }}>
        {indexes.map((index) => row(index, place(index)))}
      </div>
    </div>
  );
}
