// What the viewer and the diff share to show Kubernetes objects.

import type { ComponentChildren } from "preact";
import { useLoad } from "../lib/load.ts";
import { Loading, Notice } from "../ui/index.ts";
import { hasEnvelopePrefix } from "./kubernetes.ts";
import { loadTable, NO_TABLE, type Table } from "./schema.ts";

interface Props {
  values: Uint8Array[];
  children: (table: Table) => ComponentChildren;
}

/** Fetches the table of field names, but only if one of the values needs it. */
export function WithTable({ values, children }: Props) {
  const isNeeded = values.some(hasEnvelopePrefix);
  const { data, error } = useLoad<Table>(
    async () => (isNeeded ? loadTable() : NO_TABLE),
    [isNeeded],
  );
  if (isNeeded && !data && !error) return <Loading />;
  return (
    <>
      {error && (
        <Notice tone="warning">The field names could not be loaded. Reload the page.</Notice>
      )}
      {children(data ?? NO_TABLE)}
    </>
  );
}

export function FoldButton(props: { isFolded: boolean; onChange: (isFolded: boolean) => void }) {
  return (
    <button class="small" onClick={() => props.onChange(!props.isFolded)}>
      {props.isFolded ? "Show" : "Fold"} managedFields
    </button>
  );
}
