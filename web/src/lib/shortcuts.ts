// Keyboard shortcuts. A component registers its own, and the help dialog lists the active ones.
import { useEffect, useRef } from "preact/hooks";
import { isLocked } from "../api/transport.ts";
import { createStore } from "./store.ts";

interface Shortcut {
  /** One key, or two keys that are pressed one after the other, such as "g k". */
  keys: string;
  description: string;
  run: () => void;
}

export const shortcuts = createStore<{ active: Shortcut[] }>({ active: [] });

export function useShortcut(keys: string, description: string, run: () => void) {
  const latest = useRef(run);
  latest.current = run;
  useEffect(() => {
    const shortcut = { keys, description, run: () => latest.current() };
    shortcuts.update({ active: [...shortcuts.get().active, shortcut] });
    return () =>
      shortcuts.update({ active: shortcuts.get().active.filter((other) => other !== shortcut) });
  }, [keys, description]);
}

export function startShortcuts() {
  let previous = "";
  addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || event.defaultPrevented) return;
    if (isTyping(event) || isLocked() || document.querySelector("dialog[open]")) return;
    const { active } = shortcuts.get();
    const match =
      active.find(({ keys }) => keys === `${previous} ${event.key}`) ??
      active.find(({ keys }) => keys === event.key);
    previous = match ? "" : event.key;
    if (!match) return;
    event.preventDefault();
    match.run();
  });
}

function isTyping(event: KeyboardEvent): boolean {
  // The editor is in a shadow root, so `event.target` would be its host.
  const [target] = event.composedPath();
  if (!(target instanceof HTMLElement)) return false;
  return target.isContentEditable || target.matches("input, textarea, select");
}
