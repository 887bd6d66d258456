// The left side of the browser: the tree, a field to jump to a prefix, and the number of keys.

import { useEffect, useMemo, useReducer, useRef, useState } from "preact/hooks";
import { connection } from "../../api/transport.ts";
import { plural } from "../../lib/format.ts";
import { RETRY_MS } from "../../lib/load.ts";
import { navigate } from "../../lib/router.ts";
import { useShortcut } from "../../lib/shortcuts.ts";
import { useStore } from "../../lib/store.ts";
import { Empty, Failure, Loading } from "../../ui/index.ts";
import { lister } from "../cluster.ts";
import { type Key, keyBytes, parseKey } from "../key.ts";
import { useLink, usePage } from "../parts.tsx";
import { rowId, Tree, type TreeEntry } from "./model.ts";
import { TreeView } from "./view.tsx";

/** The tree for the current separator. It is read again after a write, a login or an outage. */
function useTree(): Tree {
  const { separator, generation } = usePage();
  const { epoch } = useStore(connection);
  const [, render] = useReducer<number, void>((count) => count + 1, 0);
  const { tree, controller } = useMemo(() => {
    const controller = new AbortController();
    const tree = new Tree(lister(separator, controller.signal), separator);
    tree.onChange = () => render();
    return { tree, controller };
  }, [separator]);
  useEffect(() => () => controller.abort(), [controller]);
  useEffect(() => void tree.refresh(), [generation, epoch]);
  const isOutage = tree.rows.some((row) => row.kind === "error" && row.error.isTransient);
  useEffect(() => {
    if (!isOutage || tree.isLoading) return;
    const timer = setTimeout(() => void tree.refresh(), RETRY_MS);
    return () => clearTimeout(timer);
  }, [isOutage, tree.rows]);
  return tree;
}

export function TreePanel({ target, isKey }: { target: Key; isKey: boolean }) {
  const tree = useTree();
  const link = useLink();
  const [cursor, setCursor] = useState<{ id: string }>();
  const jumpField = useRef<HTMLInputElement>(null);
  const panel = useRef<HTMLElement>(null);
  const focusTree = () => panel.current?.querySelector<HTMLElement>("[role=tree]")?.focus();
  useShortcut("j", "Jump to a key or prefix", () => jumpField.current?.select());
  useShortcut("t", "Focus the tree", focusTree);

  const hasFailed = tree.root?.error !== undefined && tree.root.entries.length === 0;
  // Many key spaces have everything below a leading separator, so that directory starts open.
  useEffect(() => {
    if (hasFailed) return;
    void tree.reveal(target || tree.separator, isKey).then((id) => id && setCursor({ id }));
  }, [tree, target, isKey, hasFailed]);

  const select = ({ key, isDirectory }: Pick<TreeEntry, "key" | "isDirectory">) =>
    navigate(link({ [isDirectory ? "prefix" : "key"]: keyBytes(key) }));
  const jump = async (event: Event) => {
    event.preventDefault();
    const key = parseKey(jumpField.current?.value ?? "");
    const id = await tree.reveal(key, false);
    if (id) setCursor({ id });
    select({ key, isDirectory: id !== rowId(key, false) });
    focusTree();
  };

  const { root } = tree;
  const body = () => {
    if (root && (root.entries.length > 0 || root.start !== "")) {
      const selected = rowId(target, !isKey);
      const onCursor = (id: string) => setCursor({ id });
      return <TreeView {...{ tree, selected, cursor, onCursor }} onSelect={select} />;
    }
    if (root?.error) return <Failure error={root.error} retry={() => void tree.refresh()} />;
    return root && !root.pending ? <Empty title="No keys" /> : <Loading />;
  };
  return (
    <section class="panel key-list" aria-label="Key tree" ref={panel}>
      <form class="key-jump" onSubmit={(event) => void jump(event)}>
        <input
          ref={jumpField}
          class="mono"
          aria-label="Jump to a key or prefix"
          placeholder="Jump to a key or prefix"
          spellcheck={false}
          autocomplete="off"
        />
      </form>
      {body()}
      <div class="key-list-footer" aria-busy={tree.isLoading}>
        {root && !root.error && <a href={link({})}>{plural(root.keys, "key")}</a>}
        <span class="muted">Sizes include name and metadata</span>
      </div>
    </section>
  );
}
