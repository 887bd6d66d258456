// Small components that the views of the Keys page share.

import { type ComponentChildren, createContext } from "preact";
import { useContext } from "preact/hooks";
import { useRights } from "../lib/rights.ts";
import { href, type Params } from "../lib/router.ts";
import type { CommandSpec } from "../lib/shell.ts";
import { Bytes, Command, Empty } from "../ui/index.ts";
import { ancestors, type Key, keyBytes } from "./key.ts";
import { useIsStale } from "./quorum.ts";
import { type Task, taskObstacle } from "./task.ts";

interface Context {
  separator: Key;
  /** Increases when the user writes or refreshes. All views then read again. */
  generation: number;
  /** Opens the dialog of a task. */
  begin: (task: Task) => void;
}

export const PageContext = createContext<Context>({
  separator: "/",
  generation: 0,
  begin: () => undefined,
});

export function usePage(): Context {
  return useContext(PageContext);
}

export function pageLink(separator: Key, params: Params): string {
  return href("keys", { ...params, separator: separator !== "/" && keyBytes(separator) });
}

/** Returns a function that makes links within the page. They keep only the separator. */
export function useLink(): (params: Params) => string {
  const { separator } = usePage();
  return (params) => pageLink(separator, params);
}

/** A key without the part that its directory already shows. */
export function Name({ of, within = "" }: { of: Key; within?: Key }) {
  if (of === within) return <i class="muted">(the prefix itself)</i>;
  return <Bytes value={keyBytes(of.slice(within.length))} limit={512} />;
}

/** A key or a prefix in which each directory is a link. */
export function Path({ of, view }: { of: Key; view?: string }) {
  const { separator } = usePage();
  const link = useLink();
  const directories = ancestors(of, separator).filter((directory) => directory !== of);
  return (
    <span class="key-path">
      {directories.map((directory, index) => (
        <a href={link({ view, prefix: keyBytes(directory) })}>
          <Name of={directory} within={directories[index - 1]} />
        </a>
      ))}
      <Bytes value={keyBytes(of.slice(directories.at(-1)?.length))} />
    </span>
  );
}

export const KEY_HINT = "Write other bytes as \\n, \\r, \\t or \\xNN, and a backslash as \\\\.";

export const READ_ONLY_REASON = "The console is read-only, so keys cannot be changed.";

/** The command of a view, which reads with the same consistency as the view. */
export function ReadCommand({ of }: { of: CommandSpec }) {
  const flags = { ...of.flags, "--consistency": useIsStale() ? "s" : undefined };
  return <Command of={{ ...of, flags }} />;
}

interface CheckProps {
  isChecked: boolean;
  isLocked?: boolean;
  onChange: (isChecked: boolean) => void;
  children: ComponentChildren;
}

export function Check({ isChecked, isLocked, onChange, children }: CheckProps) {
  return (
    <label class="check">
      <input
        type="checkbox"
        checked={isChecked}
        disabled={isLocked}
        onChange={() => onChange(!isChecked)}
      />
      {children}
    </label>
  );
}

interface TaskButtonProps {
  task: Task;
  class?: string;
  /** Why the task is not possible now. */
  obstacle?: string | false;
  children: ComponentChildren;
}

/** A button that begins a task. It is disabled, with the reason, if the user cannot do that. */
export function TaskButton({ task, obstacle, children, class: className }: TaskButtonProps) {
  const { begin } = usePage();
  const outage = useIsStale() && task.kind !== "export" && "A change needs a quorum.";
  const reason = taskObstacle(useRights(), task) ?? (outage || obstacle || undefined);
  return (
    <button class={className} disabled={!!reason} title={reason} onClick={() => begin({ ...task })}>
      {children}
    </button>
  );
}

export function HiddenSecret({ onReveal }: { onReveal: () => void }) {
  return (
    <Empty title="This value is a secret">
      <p>Values in a directory named “secrets” are hidden until you ask for them.</p>
      <button class="reveal" onClick={onReveal}>
        Show value
      </button>
    </Empty>
  );
}

const ICONS = {
  directory: "M1.5 3.5h4.5l1.5 1.5h7v8h-13z",
  key: "M3.5 1.5h6l3 3v10h-9zM6 8h4M6 11h4",
  chevron: "M6 4l4 4-4 4",
};

export function Icon({ name }: { name: keyof typeof ICONS }) {
  return (
    <svg class={`key-icon icon-${name}`} viewBox="0 0 16 16" aria-hidden="true">
      <path d={ICONS[name]} />
    </svg>
  );
}
