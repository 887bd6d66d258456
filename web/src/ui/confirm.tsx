// Confirms an action for which the API has no transaction.
//
// Invariant: the action runs only if its facts, read again after the click, are those on the screen.
import type { ComponentChildren } from "preact";
import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { encode } from "../api/decode.ts";
import { refreshBackground, useAction, useLoad } from "../lib/load.ts";
import { Dialog } from "./dialog.tsx";
import { useClosing } from "./late-answers.tsx";
import { Notice } from "./parts.tsx";
import { ErrorNotice, Loaded } from "./states.tsx";

export interface Outcome {
  onClose: () => void;
  /** Receives a sentence that reports the success. */
  onDone: (report: string) => void;
}

interface Props<Facts> extends Outcome {
  title: string;
  /** The label of the button that confirms. */
  verb: string;
  isDangerous?: boolean;
  read: (signal: AbortSignal) => Promise<Facts>;
  /** The part of the facts that must stay the same. The default is all of them. */
  basis?: (facts: Facts) => unknown;
  /** Says why the action is not possible. */
  obstacle?: (facts: Facts) => string | false | undefined;
  /** Makes the change with the facts on the screen, and returns the report. */
  apply: (facts: Facts) => Promise<string>;
  children: (facts: Facts) => ComponentChildren;
}

export function Confirm<Facts extends object>(props: Props<Facts>) {
  const { read, basis = (facts) => facts, onClose } = props;
  const first = useLoad(read, []);
  const [newer, setNewer] = useState<Facts>();
  const facts = newer ?? first.data;
  const obstacle = facts && props.obstacle?.(facts);
  const action = useAction();
  // Until the change is sent, closing the dialog cancels it.
  const [isApplying, setApplying] = useState(false);
  const form = useRef<HTMLFormElement>(null);
  const formId = useId();
  const closing = useClosing(props.verb);
  useLayoutEffect(() => {
    // A dangerous dialog keeps the focus on Cancel, so that a repeated Enter does no harm.
    if (!props.isDangerous) form.current?.querySelector<HTMLElement>("input, select")?.focus();
  }, [first.data]);
  const submit = (event: Event) => {
    event.preventDefault();
    if (!facts) return;
    action.run(async () => {
      setApplying(false);
      const current = await read(closing.signal);
      if (encode([basis(current)]) !== encode([basis(facts)])) return setNewer(current);
      closing.signal.throwIfAborted();
      setApplying(true);
      props.onDone(await props.apply(facts).catch(closing.fail));
      refreshBackground();
      if (!closing.signal.aborted) onClose();
    });
  };
  const actions = (
    <>
      <button type="button" autofocus onClick={onClose}>
        {action.isRunning && isApplying ? "Close" : "Cancel"}
      </button>
      <button
        form={formId}
        class={props.isDangerous ? "primary danger" : "primary"}
        disabled={!facts || Boolean(obstacle) || action.isRunning}
        aria-busy={action.isRunning}
        // The second half of a double click must not confirm facts that have only just appeared.
        onClick={(event) => event.detail > 1 && event.preventDefault()}
      >
        {props.verb}
      </button>
    </>
  );
  return (
    <Dialog title={props.title} onClose={onClose} actions={actions}>
      {newer && !action.isRunning && !action.error && (
        <Notice tone="warning">
          <strong>This has changed in the meantime, so nothing was done.</strong> Check it again.
        </Notice>
      )}
      <form id={formId} ref={form} class="stack" onSubmit={submit}>
        <Loaded load={{ ...first, data: facts }}>{props.children}</Loaded>
      </form>
      {obstacle && <Notice tone="warning">{obstacle}</Notice>}
      <ErrorNotice error={action.error} />
      {isApplying && action.error?.isOutcomeOpen && <p>The change may have been made.</p>}
    </Dialog>
  );
}

interface OfferProps {
  /** Disables the button, and says why. */
  obstacle?: string | false;
  class?: string;
  "aria-label"?: string;
  onClick: () => void;
  children: ComponentChildren;
}

/** A button that opens a confirmation. */
export function Offer({ obstacle, ...rest }: OfferProps) {
  return (
    <button type="button" disabled={Boolean(obstacle)} title={obstacle || undefined} {...rest} />
  );
}
