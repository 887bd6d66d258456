// Reads the keys with a prefix at one revision, and offers them as a file.

import { useState } from "preact/hooks";
import { api } from "../../api/index.ts";
import { concatBytes, isSecret, prefixRange } from "../../lib/bytes.ts";
import { download } from "../../lib/download.ts";
import { formatCount, formatSize, plural } from "../../lib/format.ts";
import { useLoad } from "../../lib/load.ts";
import { Dialog, Loaded, Loading, Notice } from "../../ui/index.ts";
import { type Key, keyBytes } from "../key.ts";
import { Name, ReadCommand } from "../parts.tsx";
import { BYTES_MAX, KEYS_MAX, TooManyKeys } from "../prefix/preview.ts";
import { PageSize } from "../prefix/values.ts";
import { browse } from "../quorum.ts";
import { header, Summary } from "./format.ts";

const PAGE_KEYS_MAX = 2000;
const NAME_CHARACTERS_MAX = 80;

async function readExport(
  prefix: Uint8Array,
  onProgress: (text: string) => void,
  signal: AbortSignal,
) {
  const range = prefixRange(prefix);
  const first = await browse(api.range, { ...range, count_only: true }, signal);
  if (first.count > KEYS_MAX) throw new TooManyKeys(first.count);
  const { revision } = first.header;
  const [summary, size] = [new Summary(), new PageSize(PAGE_KEYS_MAX)];
  let content = new Blob([header(prefix, revision, first.isStale)]);
  let [leased, secrets] = [0, 0];
  for (;;) {
    const request = { ...range, revision, limit: size.keys };
    const page = await browse(api.range, request, signal).catch((error) => size.shrink(error));
    if (!page) continue;
    size.adapt(page.kvs);
    const lines = page.kvs.map(({ key, value, lease }) => summary.row(key, value, lease));
    content = new Blob([content, lines.join("")]);
    if (content.size > BYTES_MAX) {
      throw new Error(`The file would exceed ${formatSize(BYTES_MAX)}. Use the command below.`);
    }
    leased += page.kvs.filter(({ lease }) => lease).length;
    secrets += page.kvs.filter(({ key }) => isSecret(key)).length;
    onProgress(`Read ${formatCount(summary.keys)} of ${plural(first.count, "key")}…`);
    const last = page.kvs.at(-1);
    if (!page.more || !last) break;
    range.key = concatBytes(last.key, Uint8Array.of(0));
  }
  content = new Blob([content, summary.trailer()]);
  return { content, revision, isStale: first.isStale, keys: summary.keys, leased, secrets };
}

export function ExportDialog({ prefix, onClose }: { prefix: Key; onClose: () => void }) {
  const [progress, setProgress] = useState<string>();
  const load = useLoad((signal) => readExport(keyBytes(prefix), setProgress, signal), []);
  const { data } = load;
  const stem = prefix.match(/\w+/g)?.join("-").slice(0, NAME_CHARACTERS_MAX) ?? "keys";
  const name = `${stem}${data?.isStale ? "-possibly-stale" : ""}.jsonl`;
  const save = () => {
    if (data) download(name, [data.content]);
    onClose();
  };
  const actions = (
    <>
      <button onClick={onClose}>Cancel</button>
      <button class="primary" disabled={!data?.keys} onClick={save}>
        Download
      </button>
    </>
  );
  return (
    <Dialog title="Export keys" isWide onClose={onClose} actions={actions}>
      <p>{prefix ? <Name of={prefix} /> : "All keys"}</p>
      {load.isLoading && !load.error ? (
        <Loading label={progress} />
      ) : (
        <Loaded load={load} needs="You must be allowed to read all keys with the prefix.">
          {({ content, revision, isStale, keys, leased, secrets }) => (
            <>
              <p role="status">
                <strong>{plural(keys, "key")}</strong> as of revision {revision}, in a file of{" "}
                {formatSize(content.size)}.
              </p>
              {isStale && (
                <Notice tone="warning">
                  <strong>Possibly stale.</strong> The keys were read without a quorum, and the file
                  says so.
                </Notice>
              )}
              {secrets > 0 && (
                <Notice tone="warning">
                  The file has {plural(secrets, "secret")}, and is not encrypted.
                </Notice>
              )}
              {leased > 0 && (
                <Notice>
                  {plural(leased, "key has", "keys have")} a lease. Leases are not exported, so an
                  import skips such keys by default.
                </Notice>
              )}
            </>
          )}
        </Loaded>
      )}
      <ReadCommand of={{ tool: "quorate", run: "export", args: [keyBytes(prefix), name] }} />
    </Dialog>
  );
}
