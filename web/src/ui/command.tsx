// Shows the command line that is equivalent to a view or an action.
import { useEffect, useState } from "preact/hooks";
import { commandPrefix, useSession } from "../lib/session.ts";
import { commandLine, commandParts, type CommandSpec } from "../lib/shell.ts";

const MAX_SHOWN_CHARACTERS = 2000;
const MAX_SHOWN_LINES = 50;
const FEEDBACK_MS = 1500;

const shorten = (text: string) =>
  text.length > MAX_SHOWN_CHARACTERS ? `${text.slice(0, MAX_SHOWN_CHARACTERS)}…` : text;

interface Props {
  of: CommandSpec | CommandSpec[];
  /** Whether each command may run only if those before it have succeeded. */
  isChain?: boolean;
}

export function Command({ of, isChain }: Props) {
  const separator = isChain ? " &&\n" : "\n";
  const prefix = commandPrefix(useSession());
  const specs = [of].flat();
  const lines = specs.flatMap((spec) => commandParts(prefix, spec) ?? []);
  if (lines.length < specs.length) {
    return <p class="muted">No equivalent command: an argument cannot contain a NUL byte.</p>;
  }
  const text = specs.map((spec) => commandLine(prefix, spec)).join(separator);
  return (
    <div class="command" role="group" aria-label="Equivalent command">
      <code tabIndex={0}>
        {lines.slice(0, MAX_SHOWN_LINES).map(({ connection, action }, index) => (
          <>
            {index > 0 && separator}
            <span class="connection" title={connection}>
              {connection}
            </span>
            {shorten(action)}
          </>
        ))}
        {lines.length > MAX_SHOWN_LINES && "\n…"}
      </code>
      <CopyButton text={text} />
    </div>
  );
}

export function CopyButton({ text, label = "Copy" }: { text: string; label?: string }) {
  const [feedback, setFeedback] = useState("");
  useEffect(() => {
    if (!feedback) return;
    const timer = setTimeout(() => setFeedback(""), FEEDBACK_MS);
    return () => clearTimeout(timer);
  }, [feedback]);
  const onClick = () =>
    void copy(text).then(
      () => setFeedback("Copied"),
      () => setFeedback("Not copied"),
    );
  return (
    <button type="button" class="small" aria-live="polite" onClick={onClick}>
      {feedback || label}
    </button>
  );
}

async function copy(text: string) {
  if (isSecureContext) return navigator.clipboard.writeText(text);
  // A member that serves plain HTTP is not a secure context, which the Clipboard API requires.
  const fill = (event: ClipboardEvent) => {
    event.clipboardData?.setData("text/plain", text);
    event.preventDefault();
  };
  document.addEventListener("copy", fill);
  const isCopied = document.execCommand("copy");
  document.removeEventListener("copy", fill);
  if (!isCopied) throw new Error("the browser refused to copy");
}
