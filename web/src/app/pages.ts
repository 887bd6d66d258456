// The pages of the console, in the order of the navigation.
import type { FunctionComponent } from "preact";
import { AccessPage } from "../access/page.tsx";
import { KeysPage } from "../keys/page.tsx";
import { LeasesPage } from "../leases/page.tsx";
import type { PageName } from "../lib/router.ts";
import { LivePage } from "../live/page.tsx";
import { MaintenancePage } from "../maintenance/page.tsx";
import { OverviewPage } from "../overview/page.tsx";

export interface PageEntry {
  name: PageName;
  title: string;
  shortcut: string;
  View: FunctionComponent;
  /** Whether the navigation leaves the page out for a restricted user. */
  needsRoot?: boolean;
}

export const PAGES: PageEntry[] = [
  { name: "overview", title: "Overview", shortcut: "g o", View: OverviewPage },
  { name: "keys", title: "Keys", shortcut: "g k", View: KeysPage },
  { name: "live", title: "Live", shortcut: "g v", View: LivePage },
  { name: "leases", title: "Leases and locks", shortcut: "g l", View: LeasesPage },
  { name: "access", title: "Users and roles", shortcut: "g u", View: AccessPage },
  {
    name: "maintenance",
    title: "Maintenance",
    shortcut: "g m",
    View: MaintenancePage,
    needsRoot: true,
  },
];
