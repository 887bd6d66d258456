// Shows a long list in pages. The page's number is the URL's parameter `page`.
import { formatCount } from "../lib/format.ts";
import { setParams, useRoute } from "../lib/router.ts";

export interface ListPage<T> {
  items: T[];
  /** Starts at 1. */
  number: number;
  /** The index of the page's first item in the list. */
  offset: number;
  total: number;
}

export function usePage<T>(list: T[], size: number): ListPage<T> {
  const wanted = Math.floor(Number(useRoute().params.page)) || 1;
  const number = Math.max(1, Math.min(wanted, Math.ceil(list.length / size)));
  const offset = (number - 1) * size;
  return { items: list.slice(offset, offset + size), number, offset, total: list.length };
}

export function Pager({ page: { items, number, offset, total } }: { page: ListPage<unknown> }) {
  if (items.length === total) return null;
  const end = offset + items.length;
  const button = (label: string, page: number, isDisabled: boolean) => (
    <button type="button" class="small" disabled={isDisabled} onClick={() => setParams({ page })}>
      {label}
    </button>
  );
  return (
    <>
      <span class="muted">
        Showing {formatCount(offset + 1)}–{formatCount(end)}
      </span>
      {button("Previous", number - 1, offset === 0)}
      {button("Next", number + 1, end === total)}
    </>
  );
}
