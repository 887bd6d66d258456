// One prefix: the first entries of its level or its history, and the actions on all its keys.

import { api, type ListEntry, type ListResponse } from "../../api/index.ts";
import { formatCount, formatSize, plural } from "../../lib/format.ts";
import { href, useRoute } from "../../lib/router.ts";
import { Empty, Loaded, Tabs } from "../../ui/index.ts";
import { levelCommand } from "../commands.ts";
import { usePageLoad } from "../hooks.ts";
import { ancestors, type Key, keyBytes, toKey } from "../key.ts";
import { Icon, Name, Path, ReadCommand, TaskButton, useLink, usePage } from "../parts.tsx";
import { browse } from "../quorum.ts";
import { PrefixHistory } from "../undo/history.tsx";

const ENTRIES_SHOWN = 100;

const COLUMNS = [
  { title: "Keys", ofDirectory: true, cell: (entry: ListEntry) => formatCount(entry.keys) },
  {
    title: "Stored size",
    ofDirectory: false,
    cell: (entry: ListEntry) => formatSize(entry.bytes),
  },
  { title: "Version", ofDirectory: false, cell: (entry: ListEntry) => entry.version },
  { title: "Revision", ofDirectory: false, cell: (entry: ListEntry) => entry.mod_revision },
];

function Entries({ directory, page }: { directory: Key; page: ListResponse }) {
  const link = useLink();
  const hasDirectories = page.entries.some((entry) => entry.is_directory);
  const hasKeys = page.entries.some((entry) => !entry.is_directory);
  const columns = COLUMNS.filter((column) => (column.ofDirectory ? hasDirectories : hasKeys));
  return (
    <div class="key-table">
      <table>
        <thead>
          <tr>
            <th>Name</th>
            {columns.map(({ title }) => (
              <th class="number">{title}</th>
            ))}
          </tr>
        </thead>
        <tbody>
          {page.entries.map((entry) => (
            <tr>
              <td class="name truncate">
                <Icon name={entry.is_directory ? "directory" : "key"} />
                <a href={link({ [entry.is_directory ? "prefix" : "key"]: entry.key })}>
                  <Name of={toKey(entry.key)} within={directory} />
                </a>
              </td>
              {columns.map(({ ofDirectory, cell }) => (
                <td class="number">{ofDirectory === entry.is_directory && cell(entry)}</td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
      {page.next.length > 0 && (
        <p class="muted">These are the first {page.entries.length} entries. The tree has all.</p>
      )}
    </div>
  );
}

function Level({ prefix }: { prefix: Key }) {
  const { separator } = usePage();
  const link = useLink();
  const bytes = keyBytes(prefix);
  const request = { prefix: bytes, separator: keyBytes(separator), limit: ENTRIES_SHOWN };
  const load = usePageLoad((signal) => browse(api.list, request, signal), [prefix, separator]);
  return (
    <div class="stack grow prefix-level" aria-busy={load.isLoading}>
      <Loaded load={load} needs="Your roles do not allow you to read this prefix.">
        {(page) =>
          page.entries.length === 0 ? (
            <Empty title={prefix ? "No key has this prefix" : "There are no keys yet"}>
              The console shows only the keys that you may read. The history has the deleted keys.
            </Empty>
          ) : (
            <>
              <div class="row prefix-links">
                <strong class="grow">{plural(page.keys, "key")}</strong>
                <a href={link({ view: "search", prefix: bytes })}>Search here</a>
                <a href={link({ view: "space", prefix: bytes })}>Show space</a>
                <a href={href("live", { prefix: bytes })}>Watch changes</a>
              </div>
              <Entries directory={ancestors(prefix, separator).at(-1) ?? ""} page={page} />
            </>
          )
        }
      </Loaded>
      <ReadCommand of={levelCommand("ls", prefix, separator)} />
    </div>
  );
}

export function PrefixDetail({ prefix }: { prefix: Key }) {
  const link = useLink();
  const tab = useRoute().params.tab === "history" ? "history" : "entries";
  const tabs = [
    { id: "entries", label: "Entries", href: link({ prefix: keyBytes(prefix) }) },
    { id: "history", label: "History", href: link({ prefix: keyBytes(prefix), tab: "history" }) },
  ];
  return (
    <section class="panel key-detail" aria-label="Prefix">
      <div class="panel-header">
        <h2 class="grow">{prefix ? <Path of={prefix} /> : "All keys"}</h2>
        <div class="row">
          <TaskButton task={{ kind: "export", prefix }}>Export</TaskButton>
          {prefix && (
            <>
              <TaskButton task={{ kind: "prefix", operation: "copy", prefix }}>
                Copy prefix
              </TaskButton>
              <TaskButton task={{ kind: "prefix", operation: "rename", prefix }}>
                Rename prefix
              </TaskButton>
              <TaskButton class="danger" task={{ kind: "prefix", operation: "delete", prefix }}>
                Delete prefix
              </TaskButton>
            </>
          )}
        </div>
      </div>
      <div class="panel-body stack">
        <Tabs label="Prefix" current={tab} tabs={tabs} />
        {tab === "history" ? (
          <PrefixHistory key={prefix} prefix={prefix} />
        ) : (
          <Level prefix={prefix} />
        )}
      </div>
    </section>
  );
}
