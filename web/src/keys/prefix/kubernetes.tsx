// Warns before an operation on many keys changes Kubernetes objects.

import { useLoad } from "../../lib/load.ts";
import { Notice } from "../../ui/index.ts";
import { belongsToKubernetes } from "../../values/format.ts";
import { readKey } from "../cluster.ts";
import type { Plan } from "./plan.ts";

/** A plan has no stored values, so this many of its keys are read, evenly spaced. */
const SAMPLES_MAX = 5;

async function hasObjects({ steps }: Plan, signal: AbortSignal): Promise<boolean> {
  const spacing = Math.ceil(steps.length / SAMPLES_MAX);
  for (const step of steps.filter((_, at) => at % spacing === 0)) {
    const value = (step.put ?? (await readKey(step.source, signal)))?.value;
    if (value && belongsToKubernetes(value)) return true;
  }
  return false;
}

export function KubernetesWarning({ plan }: { plan: Plan }) {
  const { data: isFound } = useLoad((signal) => hasObjects(plan, signal), [plan]);
  if (!isFound) return null;
  return (
    <Notice tone="warning">
      These keys include Kubernetes objects. A change here bypasses the API server’s validation and
      the objects’ finalizers. Use kubectl if you can.
    </Notice>
  );
}
