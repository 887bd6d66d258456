// Writes the keys of an export, by the rules of `quorate ctl import`.

import { useLayoutEffect, useState } from "preact/hooks";
import { formatCount, formatSize } from "../../lib/format.ts";
import { useLoad } from "../../lib/load.ts";
import { useRights } from "../../lib/rights.ts";
import { Command, Field, Loading, Notice } from "../../ui/index.ts";
import { cluster } from "../cluster.ts";
import { type Key, keyBytes, parseKey, showKey } from "../key.ts";
import { Check, KEY_HINT } from "../parts.tsx";
import type { Plan } from "../prefix/plan.ts";
import { BYTES_MAX, KEYS_MAX } from "../prefix/preview.ts";
import { planRewrite, type Wanted } from "../prefix/rewrite.ts";
import { RewriteView } from "../prefix/rewrite-view.tsx";
import { StagedDialog, useStages } from "../prefix/stages.tsx";
import { type ExportFile, parseExport } from "./format.ts";

async function readFile(file: File): Promise<ExportFile> {
  const tooLarge = (limit: string) =>
    new Error(`The file has more than ${limit}. Use quorate ctl import.`);
  if (file.size > BYTES_MAX) throw tooLarge(formatSize(BYTES_MAX));
  const parsed = parseExport(new Uint8Array(await file.arrayBuffer()));
  if (parsed.rows.size > KEYS_MAX) throw tooLarge(`${formatCount(KEYS_MAX)} keys`);
  return parsed;
}

function wantedKeys(file: ExportFile, prefix: Key): Wanted[] {
  return Array.from(file.rows, ([exported, { value, hasLease }]) => {
    const key = prefix + exported.slice(file.prefix.length);
    if (!key) throw new Error(`The key ${showKey(exported)} would be empty. Enter a prefix.`);
    return { key, value, lease: hasLease ? "lost" : "any" };
  });
}

export function ImportDialog({ onClose }: { onClose: (destination?: Key) => void }) {
  const rights = useRights();
  const [chosen, choose] = useState<File>();
  const [typed, setTyped] = useState<string>();
  const [includesLeased, setIncludesLeased] = useState(false);
  const [includesLost, setIncludesLost] = useState(false);
  const load = useLoad(async () => chosen && (await readFile(chosen)), [chosen]);
  const file = load.data;
  const origin = file?.prefix ?? "";
  const prefix = typed === undefined ? origin : parseKey(typed);
  const request = { operation: "import", prefix, includesLeased, includesLost, rights } as const;
  const stages = useStages(
    file && ((signal) => planRewrite(cluster, request, wantedKeys(file, prefix), signal)),
  );
  useLayoutEffect(stages.reset, [file, prefix, includesLeased, includesLost]);
  const isLocked = stages.previewing.isRunning;
  const run = ["import", includesLeased && "--include-leased", includesLost && "--without-leases"]
    .filter(Boolean)
    .join(" ");
  const flags = { "--prefix": prefix === origin ? undefined : keyBytes(prefix) };
  const view = (plan: Plan) => (
    <>
      <RewriteView plan={plan} origin={origin} />
      <Command of={{ tool: "quorate", run, flags, args: [chosen?.name ?? ""] }} />
    </>
  );
  return (
    <StagedDialog {...{ stages, view, onClose }} operation="import" title="Import keys">
      <Field
        label="File"
        hint="A file from Export or quorate ctl export. An import deletes no key."
      >
        <input
          type="file"
          disabled={isLocked}
          // Choosing the same file again, after correcting it, would not count as a change.
          onClick={(event) => {
            event.currentTarget.value = "";
            choose(undefined);
          }}
          onChange={(event) => {
            choose(event.currentTarget.files?.[0]);
            setTyped(undefined);
          }}
        />
      </Field>
      {chosen && load.isLoading && <Loading label="Checking the file…" />}
      {load.error && <Notice tone="bad">{load.error.message}</Notice>}
      {file?.isStale && (
        <Notice tone="warning">
          This file is possibly stale: it was exported without a quorum.
        </Notice>
      )}
      {file && (
        <>
          <Field label="Import to prefix" hint={KEY_HINT}>
            <input
              class="mono"
              spellcheck={false}
              value={typed ?? showKey(origin)}
              readOnly={isLocked}
              onInput={(event) => setTyped(event.currentTarget.value)}
              onKeyDown={(event) => event.key === "Enter" && stages.showPreview()}
            />
          </Field>
          <div class="row checks">
            <Check isChecked={includesLeased} isLocked={isLocked} onChange={setIncludesLeased}>
              Include keys of live leases
            </Check>
            <Check isChecked={includesLost} isLocked={isLocked} onChange={setIncludesLost}>
              Include keys that had a lease
            </Check>
          </div>
        </>
      )}
    </StagedDialog>
  );
}
