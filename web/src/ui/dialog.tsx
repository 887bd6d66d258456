// A modal dialog. The browser traps the focus in it and restores the focus afterwards.
import type { ComponentChildren } from "preact";
import { useId, useLayoutEffect, useRef } from "preact/hooks";
import { connection, isLocked } from "../api/transport.ts";
import { useStore } from "../lib/store.ts";

interface Props {
  title: string;
  /** Called on Escape. The dialog stays open for as long as it is rendered. */
  onClose: () => void;
  isWide?: boolean;
  /** The buttons at the bottom. */
  actions?: ComponentChildren;
  children: ComponentChildren;
}

export function Dialog({ title, onClose, isWide, actions, children }: Props) {
  const element = useRef<HTMLDialogElement>(null);
  const titleId = useId();
  // A modal dialog would block the login form, also while its page is hidden.
  const isShown = !isLocked(useStore(connection));
  useLayoutEffect(() => {
    const dialog = element.current;
    if (isShown) dialog?.showModal();
    return () => dialog?.close();
  }, [isShown]);
  const onCancel = (event: Event) => {
    // A file input sends this event too, when its picker is dismissed.
    if (event.target !== event.currentTarget) return;
    event.preventDefault();
    onClose();
  };
  // Browsers close a dialog on a repeated Escape even if the event is prevented.
  const reopen = () => isShown && element.current?.isConnected && element.current.showModal();
  return (
    <dialog
      ref={element}
      class={isWide ? "wide" : ""}
      aria-labelledby={titleId}
      onCancel={onCancel}
      onClose={reopen}
    >
      <h2 id={titleId}>{title}</h2>
      <div class="stack">{children}</div>
      {actions && <div class="row end">{actions}</div>}
    </dialog>
  );
}
