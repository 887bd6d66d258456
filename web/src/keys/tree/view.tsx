// The rows of the key tree, with the keyboard interface of an ARIA tree.
//
// The focus stays on the tree, and `aria-activedescendant` names the row under the cursor. Rows can
// therefore come and go while the user scrolls.

import { useEffect, useRef } from "preact/hooks";
import { formatCount, formatSize, plural } from "../../lib/format.ts";
import { VirtualList } from "../../values/virtual-list.tsx";
import { showKey } from "../key.ts";
import { Icon, Name } from "../parts.tsx";
import { type EntryRow, type Row, rowId, type Tree, type TreeEntry } from "./model.ts";

const ROW_HEIGHT = 26;
const INDENT = 14;
const PAGE_KEY_ROWS = 20;
const CURSOR_ELEMENT = "key-tree-cursor";

const LABELS = {
  earlier: "Earlier entries are not shown. Go to the first",
  more: "Loading more…",
  later: "Show the next entries",
  loading: "Loading…",
  empty: "No keys",
};

function EntryContent({ row: { entry, parent } }: { row: EntryRow }) {
  return (
    <>
      <span class="twisty">{entry.isDirectory && <Icon name="chevron" />}</span>
      <Icon name={entry.isDirectory ? "directory" : "key"} />
      <span class="truncate grow" title={showKey(entry.key)}>
        <Name of={entry.key} within={parent} />
      </span>
      {entry.isDirectory ? (
        <span class="count" title={plural(entry.keys, "key")}>
          {formatCount(entry.keys)}
        </span>
      ) : (
        <span class="size">{formatSize(entry.bytes)}</span>
      )}
    </>
  );
}

function OtherContent({ tree, row }: { tree: Tree; row: Exclude<Row, EntryRow> }) {
  // This row is rendered only when it is nearly visible, which is the time to load the next page.
  useEffect(() => {
    if (row.kind === "more") void tree.more(row.parent);
  });
  const label = row.kind === "error" ? `Try again: ${row.error.message}` : LABELS[row.kind];
  return (
    <span class={`truncate placeholder ${row.kind}`} title={label}>
      {label}
    </span>
  );
}

interface Props {
  tree: Tree;
  selected: string | undefined;
  /** A new object scrolls to the row, even if it names the same row. */
  cursor: { id: string } | undefined;
  onCursor: (id: string) => void;
  onSelect: (entry: TreeEntry) => void;
}

function activate({ tree, onCursor, onSelect, selected }: Props, row: Row, togglesOnly = false) {
  const showFirst = () => {
    const first = tree.rows.find(({ parent, kind }) => parent === row.parent && kind === "entry");
    if (first) onCursor(first.id);
  };
  onCursor(row.id);
  if (row.kind === "earlier") void tree.restart(row.parent, "").then(showFirst);
  if (row.kind === "later") void tree.more(row.parent).then(showFirst);
  if (row.kind === "error") void tree.refresh();
  if (row.kind !== "entry") return;
  const { entry } = row;
  if (row.isOpen && (togglesOnly || row.id === selected)) return tree.close(entry.key);
  if (entry.isDirectory) void tree.open(entry.key);
  if (!togglesOnly || !entry.isDirectory) onSelect(entry);
}

/** Returns whether the key has a meaning in the tree. */
function press(props: Props, index: number, key: string): boolean {
  const { rows } = props.tree;
  const row = rows[index];
  if (!row) return false;
  const isDirectory = row.kind === "entry" && row.entry.isDirectory;
  const isOpen = row.kind === "entry" && row.isOpen;
  const targets: Record<string, number> = {
    ArrowDown: index + 1,
    ArrowUp: index - 1,
    PageDown: index + PAGE_KEY_ROWS,
    PageUp: index - PAGE_KEY_ROWS,
    Home: 0,
    End: rows.length,
    ArrowRight: isOpen ? index + 1 : index,
  };
  const target = targets[key];
  if (key === "Enter" || key === " ") {
    activate(props, row);
  } else if (key === "ArrowRight" ? isDirectory && !isOpen : key === "ArrowLeft" && isOpen) {
    activate(props, row, true);
  } else if (key === "ArrowLeft") {
    if (row.depth > 0) props.onCursor(rowId(row.parent, true));
  } else if (target !== undefined) {
    props.onCursor((rows[Math.max(0, Math.min(rows.length - 1, target))] ?? row).id);
  } else {
    return false;
  }
  return true;
}

export function TreeView(props: Props) {
  const { tree, selected, cursor } = props;
  const { rows } = tree;
  const found = rows.findIndex(({ id }) => id === cursor?.id);
  // If the row under the cursor has gone, the row that took its place gets the cursor.
  const lastIndex = useRef(0);
  const cursorIndex = found >= 0 ? found : Math.min(lastIndex.current, rows.length - 1);
  lastIndex.current = cursorIndex;
  const renderRow = (index: number, style: Record<string, string>) => {
    const row = rows[index];
    if (!row) return null;
    const entry = row.kind === "entry" ? row : undefined;
    const onClick = ({ target }: MouseEvent) =>
      activate(props, row, target instanceof Element && target.closest(".twisty") !== null);
    return (
      <div
        key={row.id}
        id={index === cursorIndex ? CURSOR_ELEMENT : undefined}
        role="treeitem"
        aria-level={row.depth + 1}
        aria-posinset={entry?.position}
        aria-setsize={entry?.siblings}
        aria-expanded={entry?.entry.isDirectory ? entry.isOpen : undefined}
        aria-selected={row.id === selected}
        aria-busy={row.kind === "loading" || row.kind === "more"}
        style={{ ...style, paddingLeft: `${4 + row.depth * INDENT}px` }}
        onClick={onClick}
      >
        {row.kind === "entry" ? <EntryContent row={row} /> : <OtherContent tree={tree} row={row} />}
      </div>
    );
  };
  const onKeyDown = (event: KeyboardEvent) => {
    const isPlain = !event.altKey && !event.ctrlKey && !event.metaKey;
    if (isPlain && press(props, cursorIndex, event.key)) event.preventDefault();
  };
  return (
    <VirtualList
      count={rows.length}
      rowHeight={ROW_HEIGHT}
      row={renderRow}
      cursor={{ index: cursorIndex, id: cursor }}
      attributes={{
        class: "key-tree",
        role: "tree",
        "aria-label": "Keys",
        "aria-activedescendant": CURSOR_ELEMENT,
        onKeyDown,
      }}
    />
  );
}
