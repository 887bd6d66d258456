// The controls that both views of the Live page have.
import { useEffect, useRef } from "preact/hooks";
import { connection } from "../api/transport.ts";
import { parseBytes } from "../lib/bytes.ts";
import { setParams, useRoute } from "../lib/router.ts";
import { useShortcut } from "../lib/shortcuts.ts";
import { useStore } from "../lib/store.ts";
import { Badge, Field } from "../ui/index.ts";
import type { Stream } from "./stream.ts";

/** The prefix takes effect on Enter or on leaving the field, because it opens a new stream. */
export function PrefixField() {
  const prefix = useRoute().params.prefix ?? "";
  const input = useRef<HTMLInputElement>(null);
  useEffect(() => {
    if (input.current) input.current.value = prefix;
  }, [prefix]);
  useShortcut("/", "Change the prefix", () => input.current?.select());
  return (
    <Field label="Prefix">
      <input
        ref={input}
        class="mono live-prefix"
        placeholder="All keys"
        spellcheck={false}
        onChange={(event) => setParams({ prefix: parseBytes(event.currentTarget.value) })}
      />
    </Field>
  );
}

export function PauseButton({ isPaused, toggle }: { isPaused: boolean; toggle: () => void }) {
  useShortcut("p", "Pause or resume", toggle);
  return (
    <button class="live-pause" onClick={toggle}>
      {isPaused ? "Resume" : "Pause"}
    </button>
  );
}

export function StreamBadge({ stream, isPaused }: { stream: Stream; isPaused: boolean }) {
  const { isSilent, hasNoLeader } = useStore(connection);
  if (stream.error?.isTransient) return <Badge tone="warning">reconnecting</Badge>;
  if (stream.error) return <Badge tone="bad">stopped</Badge>;
  // An open stream is silent both when nothing changes and when its member hears nothing.
  if (hasNoLeader) return <Badge tone="warning">no quorum</Badge>;
  if (isSilent) return <Badge tone="warning">no answer</Badge>;
  if (isPaused) return <Badge>paused</Badge>;
  return stream.isOpen ? <Badge tone="good">live</Badge> : <Badge>connecting</Badge>;
}
