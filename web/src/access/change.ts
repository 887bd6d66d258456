// What the dialogs that change users and roles have in common.
import type { VNode } from "preact";
import type { Outcome } from "../ui/confirm.tsx";

/** Opens a dialog. The page owns it, because the details may be reloaded while it is open. */
export type Ask = (dialog: (outcome: Outcome) => VNode) => void;

/** A change of the user or the role `name`. */
export interface Change extends Outcome {
  name: string;
}

/** For a change that depends only on what the user types. */
export const noFacts = () => Promise.resolve({});
