// The Live page: changes as they happen, and the sources of the traffic.
import { href, useRoute } from "../lib/router.ts";
import { Page, Tabs } from "../ui/index.ts";
import { Changes } from "./changes.tsx";
import { Top } from "./top.tsx";
import "./live.css";

export function LivePage() {
  const { view, prefix } = useRoute().params;
  const isTop = view === "top";
  const tabs = [
    { id: "changes", label: "Changes", href: href("live", { prefix }) },
    { id: "top", label: "Top", href: href("live", { view: "top", prefix }) },
  ];
  return (
    <Page title="Live" fills={!isTop}>
      <Tabs label="Views" current={isTop ? "top" : "changes"} tabs={tabs} />
      {isTop ? <Top /> : <Changes />}
    </Page>
  );
}
