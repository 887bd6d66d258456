// The Keys page: its three views, and the dialogs that write.
//
// The URL holds the view, the selected key or prefix, and the separator. The dialogs belong to the
// page, so that they outlive the view that opened them.

import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { navigate, setParams, useRoute } from "../lib/router.ts";
import { useSession } from "../lib/session.ts";
import { useShortcut } from "../lib/shortcuts.ts";
import { Notice, Page, Tabs } from "../ui/index.ts";
import { KeyDetail } from "./detail/key.tsx";
import { PrefixDetail } from "./detail/prefix.tsx";
import { DeleteDialog } from "./edit/delete.tsx";
import { EditDialog } from "./edit/dialog.tsx";
import { ancestors, type Key, keyBytes, showKey, toKey } from "./key.ts";
import { PageContext, pageLink, READ_ONLY_REASON, TaskButton } from "./parts.tsx";
import { PrefixDialog } from "./prefix/dialog.tsx";
import { useIsStale, useQuorumRecovery } from "./quorum.ts";
import { SearchView } from "./search/view.tsx";
import { SpaceView } from "./space/view.tsx";
import type { Task } from "./task.ts";
import { ExportDialog } from "./transfer/export.tsx";
import { ImportDialog } from "./transfer/import.tsx";
import { TreePanel } from "./tree/panel.tsx";
import { UndoDialog } from "./undo/dialog.tsx";
import "./keys.css";

const VIEWS = [
  { id: "browse", label: "Browse" },
  { id: "search", label: "Search" },
  { id: "space", label: "Space" },
];

interface DialogProps {
  task: Task;
  /** Called when the dialog ends, with what it wrote to. */
  onEnd: (written?: { key: Key } | { prefix: Key }) => void;
}

function TaskDialog({ task, onEnd }: DialogProps) {
  if (task.kind === "delete") return <DeleteDialog entry={task.entry} onClose={() => onEnd()} />;
  if (task.kind === "edit" || task.kind === "new") {
    const request = task.kind === "new" ? { name: task.prefix } : task;
    return <EditDialog {...request} onSaved={(key) => onEnd({ key })} onClose={() => onEnd()} />;
  }
  const onClose = (prefix?: Key) => onEnd(prefix === undefined ? undefined : { prefix });
  if (task.kind === "export") return <ExportDialog {...task} onClose={() => onEnd()} />;
  if (task.kind === "import") return <ImportDialog onClose={onClose} />;
  if (task.kind === "undo") return <UndoDialog {...task} onClose={onClose} />;
  return <PrefixDialog {...task} onClose={onClose} />;
}

function SeparatorField({ separator }: { separator: Key }) {
  const [text, setText] = useState(showKey(separator));
  useEffect(() => setText(showKey(separator)), [separator]);
  const onInput = (typed: string) => {
    setText(typed);
    if (typed) setParams({ separator: typed !== "/" && typed }, { replace: true });
  };
  return (
    <label class="check muted">
      Separator
      <input
        class="mono separator"
        spellcheck={false}
        value={text}
        onInput={(event) => onInput(event.currentTarget.value)}
        onBlur={() => setText(showKey(separator))}
      />
    </label>
  );
}

export function KeysPage() {
  const route = useRoute();
  const { isReadOnly } = useSession();
  const view = VIEWS.find(({ id }) => id === route.params.view)?.id ?? "browse";
  const key = toKey(route.bytes("key"));
  const prefix = toKey(route.bytes("prefix"));
  const separator = toKey(route.bytes("separator")) || "/";
  const [generation, setGeneration] = useState(0);
  const [task, begin] = useState<Task>();
  const context = useMemo(() => ({ separator, generation, begin }), [separator, generation]);
  const refresh = () => setGeneration((count) => count + 1);
  const isStale = useIsStale();
  useQuorumRecovery(refresh);
  const viewLink = (id: string) =>
    pageLink(separator, { view: id !== "browse" && id, prefix: keyBytes(prefix) });
  useShortcut("r", "Refresh", refresh);
  useShortcut("/", "Search keys and values", () => {
    if (view !== "search") navigate(viewLink("search"));
    document.getElementById("key-pattern")?.focus();
  });
  const open = useRef<Task>(undefined);
  useLayoutEffect(() => {
    open.current = task;
    return () => (open.current = undefined);
  }, [task]);
  const onEnd: DialogProps["onEnd"] = (written) => {
    refresh();
    // An answer may come after its dialog was closed, and must not end what the user does now.
    if (open.current !== task) return;
    begin(undefined);
    if (!written || ("key" in written && written.key === key)) return;
    const [name, target] = "key" in written ? ["key", written.key] : ["prefix", written.prefix];
    navigate(pageLink(separator, { [name]: keyBytes(target) }));
  };
  const directory = key ? (ancestors(key, separator).at(-1) ?? "") : prefix;
  const actions = (
    <>
      {isReadOnly && <span class="muted">{READ_ONLY_REASON}</span>}
      {view !== "search" && <SeparatorField separator={separator} />}
      <button onClick={refresh}>Refresh</button>
      <TaskButton task={{ kind: "import" }}>Import</TaskButton>
      <TaskButton class="primary" task={{ kind: "new", prefix: directory }}>
        New key
      </TaskButton>
    </>
  );
  const tabs = VIEWS.map((tab) => ({ ...tab, href: viewLink(tab.id) }));
  return (
    <PageContext.Provider value={context}>
      <Page
        title="Keys"
        actions={actions}
        tabs={<Tabs label="Views" current={view} tabs={tabs} />}
        fills
      >
        {isStale && (
          <Notice tone="warning">
            <strong>Possibly stale.</strong> No quorum answers, so this is one member's state, which
            may lack recent writes. You can browse and export keys, but not change them.
          </Notice>
        )}
        {view === "search" && <SearchView selected={key} />}
        {view === "space" && <SpaceView prefix={prefix} />}
        {view === "browse" && (
          <div class="key-split grow">
            <TreePanel target={key || prefix} isKey={key !== ""} />
            {key ? <KeyDetail key={key} name={key} /> : <PrefixDetail prefix={prefix} />}
          </div>
        )}
      </Page>
      {task && <TaskDialog task={task} onEnd={onEnd} />}
    </PageContext.Provider>
  );
}
