// The page "Leases and locks".
import { useState } from "preact/hooks";
import { href, useRoute } from "../lib/router.ts";
import { Bytes, Empty, Notice, Page, Tabs } from "../ui/index.ts";
import "./leases.css";
import { LeaseDetails, Leases } from "./leases.tsx";
import { LockDetails, Locks } from "./locks.tsx";
import { parseId } from "./model.ts";
import { RevokeDialog, type AskRevoke } from "./revoke.tsx";

const TABS = [
  { id: "leases", label: "Leases", href: href("leases") },
  { id: "locks", label: "Locks and elections", href: href("leases", { tab: "locks" }) },
];

const SLASH = 0x2f;

export function LeasesPage() {
  const route = useRoute();
  const [asked, ask] = useState<bigint | undefined>(undefined);
  const [revoked, setRevoked] = useState({ count: 0, report: "", route });
  const onDone = (report: string) => setRevoked({ count: revoked.count + 1, report, route });
  return (
    <Page title="Leases and locks">
      <Tabs label="Views" tabs={TABS} current={route.params.tab === "locks" ? "locks" : "leases"} />
      {revoked.count > 0 && revoked.route === route && (
        <Notice tone="good">{revoked.report}</Notice>
      )}
      {/* A new key makes the view load everything again. */}
      <View key={revoked.count} ask={ask} />
      {asked !== undefined && (
        <RevokeDialog id={asked} onClose={() => ask(undefined)} onDone={onDone} />
      )}
    </Page>
  );
}

function View({ ask }: { ask: AskRevoke }) {
  const { params, bytes } = useRoute();
  if (params.tab === "locks") {
    const name = bytes("name");
    if (!name.length) return <Locks ask={ask} />;
    // The name may be given with the slash that follows it in its keys.
    return <LockDetails name={name.at(-1) === SLASH ? name.subarray(0, -1) : name} ask={ask} />;
  }
  if (params.id === undefined) return <Leases ask={ask} />;
  const id = parseId(params.id);
  if (id !== undefined) return <LeaseDetails id={id} ask={ask} />;
  return (
    <Empty title="Not a lease ID">
      <Bytes value={params.id} limit={100} /> is not a hexadecimal number of up to 63 bits.
    </Empty>
  );
}
