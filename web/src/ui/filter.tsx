// A field that narrows a list while the user types. The key "/" focuses it.
import { useRef } from "preact/hooks";
import { useShortcut } from "../lib/shortcuts.ts";

export function Filter(props: { label: string; value: string; onChange: (text: string) => void }) {
  const input = useRef<HTMLInputElement>(null);
  useShortcut("/", props.label, () => input.current?.select());
  return (
    <input
      ref={input}
      type="search"
      size={36}
      spellcheck={false}
      aria-label={props.label}
      placeholder={props.label}
      value={props.value}
      onInput={(event) => props.onChange(event.currentTarget.value)}
    />
  );
}
