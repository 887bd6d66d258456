// Compacts the history before a revision that the user has seen.
import { useState } from "preact/hooks";
import { api, toApiError } from "../api/index.ts";
import { formatCount } from "../lib/format.ts";
import { Confirm, type Outcome } from "../ui/confirm.tsx";
import { Command, Field, Notice } from "../ui/index.ts";

/** A read is linearizable, whereas the status may come from a member that lags. */
async function read(signal: AbortSignal) {
  return (await api.range({ key: Uint8Array.of(0), count_only: true }, signal)).header;
}

async function compact(revision: number): Promise<string> {
  const history = `The history before revision ${formatCount(revision)}`;
  try {
    await api.compact({ revision, physical: true });
    return `${history} was removed.`;
  } catch (thrown) {
    if (toApiError(thrown).kind !== "compacted") throw thrown;
    return `${history} had already been removed.`;
  }
}

export function CompactDialog(outcome: Outcome) {
  const [typed, setTyped] = useState<string>();
  return (
    <Confirm
      {...outcome}
      title="Compact the history?"
      verb="Compact"
      isDangerous
      read={read}
      // Later writes do not change what is removed.
      basis={({ cluster_id }) => cluster_id}
      apply={(shown) => compact(Number(typed ?? shown.revision))}
    >
      {({ revision }) => (
        <>
          <Field label="Oldest revision to keep" hint={`The newest is ${formatCount(revision)}.`}>
            <input
              type="number"
              required
              min={1}
              max={revision}
              value={typed ?? revision}
              onInput={(event) => setTyped(event.currentTarget.value)}
            />
          </Field>
          <Notice tone="warning">
            <strong>This cannot be undone.</strong> Current values stay. Earlier revisions can no
            longer be read or restored, and watchers that still need them are cancelled.
          </Notice>
          <Command
            of={{ run: "compaction --physical", args: [String(Number(typed ?? revision))] }}
          />
        </>
      )}
    </Confirm>
  );
}
