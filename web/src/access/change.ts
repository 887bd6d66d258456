// What the dialogs that change users and roles have in common.
import type { VNode } from "preact";
import { asText, parseBytes, showBytes, utf8 } from "../lib/bytes.ts";
import type { Outcome } from "../ui/confirm.tsx";

/** Opens a dialog. The page owns it, because the details may be reloaded while it is open. */
export type Ask = (dialog: (outcome: Outcome) => VNode) => void;

/** A change of the user or the role `name`. */
export interface Change extends Outcome {
  name: string;
}

export const shown = (name: string) => showBytes(utf8(name));

/** Names are typed with the same escapes as keys, but must be text. */
export const typedName = (typed: string) => asText(parseBytes(typed)) ?? typed;

/** For a change that depends only on what the user types. */
export const noFacts = () => Promise.resolve({});
