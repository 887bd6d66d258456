// One key: its revisions, its value or history, and the actions on it.

import { useEffect, useState } from "preact/hooks";
import { isSecret } from "../../lib/bytes.ts";
import { formatCount, formatId, formatSize } from "../../lib/format.ts";
import { href, hrefWith, useRoute } from "../../lib/router.ts";
import { Empty, Loaded, Tabs } from "../../ui/index.ts";
import { ValueViewer } from "../../values/viewer.tsx";
import { viewKey } from "../cluster.ts";
import { usePageLoad } from "../hooks.ts";
import { type Key, keyBytes } from "../key.ts";
import { HiddenSecret, Path, ReadCommand, TaskButton } from "../parts.tsx";
import type { Entry } from "../store.ts";
import { History, NO_HISTORY_PARAMS } from "./history.tsx";

function Facts({ entry }: { entry: Entry }) {
  const lease = formatId(entry.lease);
  const facts = {
    Value: (
      <span title={`${formatCount(entry.value.length)} B`}>{formatSize(entry.value.length)}</span>
    ),
    Version: entry.version,
    "Modified at revision": entry.modRevision,
    "Created at revision": entry.createRevision,
    Lease: entry.lease ? <a href={href("leases", { id: lease })}>{lease}</a> : "none",
  };
  return (
    <dl class="key-facts">
      {Object.entries(facts).map(([name, value]) => (
        <div>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

function Actions({ name, entry, isHidden }: { name: Key; entry?: Entry; isHidden: boolean }) {
  if (!entry) return <TaskButton task={{ kind: "edit", name }}>Create</TaskButton>;
  return (
    <>
      <TaskButton
        task={{ kind: "edit", name, base: entry }}
        obstacle={isHidden && "Show the value first."}
      >
        Edit
      </TaskButton>
      <TaskButton class="danger" task={{ kind: "delete", entry }}>
        Delete
      </TaskButton>
    </>
  );
}

/** The caller gives each key its own instance, so that a revealed secret does not reveal the next. */
export function KeyDetail({ name }: { name: Key }) {
  const tab = useRoute().params.tab === "history" ? "history" : "value";
  const load = usePageLoad(async (signal) => ({ entry: await viewKey(name, signal) }), []);
  // The history is read when its tab opens, and the facts above it must not be older.
  useEffect(() => {
    if (load.data) load.reload();
  }, [tab]);
  const [isRevealed, setRevealed] = useState(false);
  const isHidden = isSecret(keyBytes(name)) && !isRevealed;
  const hidden = isHidden && <HiddenSecret onReveal={() => setRevealed(true)} />;
  const tabs = [
    { id: "value", label: "Value", href: hrefWith({ ...NO_HISTORY_PARAMS, tab: undefined }) },
    { id: "history", label: "History", href: hrefWith({ ...NO_HISTORY_PARAMS, tab: "history" }) },
  ];
  const value = (entry: Entry | undefined) => (
    <>
      {entry ? (
        hidden || <ValueViewer value={entry.value} />
      ) : (
        <Empty title="This key does not exist">
          If it was deleted, its history may restore it.
        </Empty>
      )}
      <ReadCommand of={{ run: "get", args: [keyBytes(name)] }} />
    </>
  );
  return (
    <section class="panel key-detail" aria-label="Key" aria-busy={load.isLoading}>
      <div class="panel-header">
        <h2 class="grow">
          <Path of={name} />
        </h2>
        <div class="row">
          {isRevealed && <button onClick={() => setRevealed(false)}>Hide value</button>}
          {load.data && <Actions name={name} entry={load.data.entry} isHidden={isHidden} />}
        </div>
      </div>
      <div class="panel-body stack">
        <Loaded load={load} needs="Your roles do not allow you to read this key.">
          {({ entry }) => (
            <>
              <div class="key-bar">
                <Tabs label="Key" current={tab} tabs={tabs} />
                {entry && <Facts entry={entry} />}
              </div>
              {tab === "value" ? value(entry) : <History {...{ name, entry, hidden }} />}
            </>
          )}
        </Loaded>
      </div>
    </section>
  );
}
