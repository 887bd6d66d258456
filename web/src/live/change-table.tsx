// The table of changes, with the start of each value.
import { useMemo, useState } from "preact/hooks";
import { isSecret, startsWith, utf8 } from "../lib/bytes.ts";
import { formatSize, formatTime } from "../lib/format.ts";
import { Badge, Bytes, KeyLink, type Tone } from "../ui/index.ts";
import { MAX_KEY_BYTES, MAX_VALUE_BYTES, type Change } from "./feed.ts";

const TONES: Record<Change["kind"], Tone> = { create: "good", update: "neutral", delete: "bad" };
const KUBERNETES_PROTOBUF = utf8("k8s\0");
const KUBERNETES_ENCRYPTED = utf8("k8s:enc:");

export function ChangeTable({ changes }: { changes: Change[] }) {
  return (
    <table class="changes">
      <thead>
        <tr>
          <th>Received</th>
          <th class="number">Revision</th>
          <th>Kind</th>
          <th>Key</th>
          <th class="number">Size</th>
          <th>Value</th>
        </tr>
      </thead>
      <tbody>
        {changes.map((change) => (
          <Row key={change.id} change={change} />
        ))}
      </tbody>
    </table>
  );
}

function Row({ change }: { change: Change }) {
  const { time, revision, kind, key, keySize, valueSize } = change;
  // A change never changes, so its row is built only once.
  return useMemo(
    () => (
      <tr>
        <td class="mono muted">{formatTime(time)}</td>
        <td class="number mono muted">{revision}</td>
        <td>
          <Badge tone={TONES[kind]}>{kind}</Badge>
        </td>
        <td class="truncate">
          {keySize > MAX_KEY_BYTES ? <Bytes value={key} limit={200} /> : <KeyLink value={key} />}
        </td>
        <td class="number">{kind !== "delete" && formatSize(valueSize)}</td>
        <td class="truncate">{kind !== "delete" && <Preview change={change} />}</td>
      </tr>
    ),
    [change],
  );
}

function Preview({ change: { key, value } }: { change: Change }) {
  const [isRevealed, setRevealed] = useState(false);
  if (isSecret(key) && !isRevealed) {
    return (
      <button class="small" onClick={() => setRevealed(true)}>
        Show secret
      </button>
    );
  }
  if (!isRevealed && startsWith(value, KUBERNETES_PROTOBUF)) {
    return <span class="muted">Kubernetes object</span>;
  }
  if (startsWith(value, KUBERNETES_ENCRYPTED)) {
    return <span class="muted">Encrypted by Kubernetes</span>;
  }
  // The feed may have cut the value within a character, which the lower limit hides.
  return <Bytes value={value} limit={MAX_VALUE_BYTES - 1} />;
}
