// Small building blocks of pages.
import type { ComponentChildren } from "preact";

export type Tone = "neutral" | "info" | "good" | "warning" | "bad";

interface Section {
  title?: ComponentChildren;
  /** Controls at the right of the title. */
  actions?: ComponentChildren;
  children: ComponentChildren;
}

interface PageProps extends Section {
  /** The views of the page, next to its title. */
  tabs?: ComponentChildren;
  fills?: boolean;
}

/** With `fills`, the page has the window's height, and its child of class "grow" takes the rest. */
export function Page({ title, tabs, actions, fills, children }: PageProps) {
  return (
    <div class={fills ? "page fills" : "page"}>
      <div class="page-header">
        <h1>{title}</h1>
        {tabs}
        <div class="row">{actions}</div>
      </div>
      {children}
    </div>
  );
}

/** `flush` removes the padding, for a table. */
export function Panel(props: Section & { flush?: boolean; class?: string }) {
  return (
    <section class={`panel ${props.class ?? ""}`}>
      {props.title && (
        <div class="panel-header">
          <h2>{props.title}</h2>
          <div class="row">{props.actions}</div>
        </div>
      )}
      <div class={props.flush ? "panel-body flush" : "panel-body"}>{props.children}</div>
    </section>
  );
}

interface Toned {
  tone?: Tone;
  children: ComponentChildren;
}

export function Badge({ tone = "neutral", children }: Toned) {
  return <span class={`badge ${tone}`}>{children}</span>;
}

/** The content of a dialog scrolls behind its buttons, where an error would go unnoticed. */
function reveal(notice: HTMLElement | null) {
  if (notice?.matches("dialog .bad")) notice.scrollIntoView({ block: "nearest" });
}

export function Notice({ tone = "info", children }: Toned) {
  return (
    <div ref={reveal} class={`notice ${tone}`} role={tone === "bad" ? "alert" : "status"}>
      {children}
    </div>
  );
}

/** Labels the input that is its child. */
export function Field(props: { label: string; hint?: string; children: ComponentChildren }) {
  return (
    <div class="field">
      <label>
        <span>{props.label}</span>
        {props.children}
      </label>
      {props.hint && <small class="muted">{props.hint}</small>}
    </div>
  );
}

interface TabsProps {
  label: string;
  current: string;
  tabs: { id: string; label: ComponentChildren; href: string }[];
}

/** Tabs are links, because the current tab is part of the URL. */
export function Tabs({ label, current, tabs }: TabsProps) {
  return (
    <nav class="tabs" aria-label={label}>
      {tabs.map((tab) => (
        <a key={tab.id} href={tab.href} aria-current={tab.id === current ? "true" : undefined}>
          {tab.label}
        </a>
      ))}
    </nav>
  );
}

/** A bar that illustrates a number next to it. */
export function Meter({ fraction, tone = "info" }: { fraction: number; tone?: Tone }) {
  const width = `${Math.min(1, Math.max(0, fraction || 0)) * 100}%`;
  return (
    <span class={`meter ${tone}`} aria-hidden="true">
      <span style={{ width }} />
    </span>
  );
}

/** A headline figure. Several of them go into a `<dl class="stats">`. */
export function Stat(props: Toned & { label: string; detail?: ComponentChildren }) {
  return (
    <div>
      <dt>{props.label}</dt>
      <dd class={`figure ${props.tone ?? ""}`}>{props.children}</dd>
      <dd class="muted">{props.detail}</dd>
    </div>
  );
}
