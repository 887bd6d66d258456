// The frame around every page: the navigation, the user, and the banners.
import { useEffect, useErrorBoundary, useRef, useState } from "preact/hooks";
import { toApiError } from "../api/error.ts";
import { ownAccount, useRights } from "../lib/rights.ts";
import { href, navigate, useRoute } from "../lib/router.ts";
import { logOut, useSession } from "../lib/session.ts";
import { shortcuts, useShortcut } from "../lib/shortcuts.ts";
import { useStore } from "../lib/store.ts";
import { Badge, Bytes, Dialog, Empty, Notice, Page } from "../ui/index.ts";
import { LateAnswers } from "../ui/late-answers.tsx";
import { PAGES, type PageEntry } from "./pages.ts";
import { StatusBanners } from "./status.tsx";
import { ThemeSwitch } from "./theme.tsx";

export function Layout({ isDisconnected }: { isDisconnected: boolean }) {
  const { page } = useRoute();
  const { mode } = useSession();
  const { isLoading } = useStore(ownAccount);
  const { grants } = useRights();
  const current = PAGES.find(({ name }) => name === page);
  const main = useRef<HTMLElement>(null);
  useEffect(() => {
    document.title = `${current?.title ?? "Not found"} – Quorate`;
    main.current?.scrollTo(0, 0);
  }, [current]);
  const skip = (event: Event) => {
    // Following the link would replace the route in the fragment.
    event.preventDefault();
    main.current?.focus();
  };
  return (
    <div class="layout">
      <header class="top-bar">
        <a class="skip-link button" href="#content" onClick={skip}>
          Skip to content
        </a>
        <Brand />
        <nav aria-label="Pages">
          {PAGES.filter(({ needsRoot }) => !(needsRoot && grants)).map((entry) => (
            <PageLink key={entry.name} entry={entry} isCurrent={entry === current} />
          ))}
        </nav>
        <div class="top-tools" aria-busy={isLoading}>
          <Account />
          <ThemeSwitch />
          <ShortcutHelp />
        </div>
        {isDisconnected && (
          <Notice tone="bad">
            <strong>Disconnected.</strong> {mode === "local" ? "quorate console" : "The member"}{" "}
            does not answer, so this page may be out of date. The console reconnects by itself.
          </Notice>
        )}
        <StatusBanners />
        <LateAnswers />
      </header>
      <main id="content" data-page={page} ref={main} tabIndex={-1}>
        <Content key={page} entry={current} />
      </main>
    </div>
  );
}

export function Brand() {
  return (
    <div class="brand">
      <img src="icon.svg" alt="" width={18} height={18} />
      Quorate
    </div>
  );
}

function PageLink({ entry, isCurrent }: { entry: PageEntry; isCurrent: boolean }) {
  const target = href(entry.name);
  useShortcut(entry.shortcut, `Go to ${entry.title}`, () => navigate(target));
  return (
    <a href={target} aria-current={isCurrent ? "page" : undefined}>
      {entry.title}
    </a>
  );
}

function Content({ entry }: { entry: PageEntry | undefined }) {
  const [crash, reset] = useErrorBoundary(reportError) as [unknown, () => void];
  if (!entry) {
    return (
      <Page title="Not found">
        <Empty title="The console has no such page">
          <a href={href("overview")}>Go to the overview</a>
        </Empty>
      </Page>
    );
  }
  if (!crash) return <entry.View />;
  return (
    <Page title={entry.title}>
      <Notice tone="bad">The page failed: {toApiError(crash).message}</Notice>
      <div>
        <button onClick={reset}>Try again</button>
      </div>
    </Page>
  );
}

function Account() {
  const { endpoints, isReadOnly, user, loginName } = useSession();
  return (
    <>
      <span class="endpoints mono muted truncate" title={endpoints.join("\n")}>
        {endpoints[0]}
        {endpoints.length > 1 && ` +${endpoints.length - 1}`}
      </span>
      {isReadOnly && <Badge tone="info">Read-only</Badge>}
      {user && (
        <span class="user truncate">
          <span class="muted">User</span> <Bytes value={user} />
        </span>
      )}
      {loginName && (
        <button class="quiet" onClick={logOut}>
          Log out
        </button>
      )}
    </>
  );
}

function ShortcutHelp() {
  const [isOpen, setOpen] = useState(false);
  const { active } = useStore(shortcuts);
  const close = () => setOpen(false);
  useShortcut("?", "Show the shortcuts", () => setOpen(true));
  return (
    <>
      <button class="quiet" onClick={() => setOpen(true)}>
        Shortcuts
      </button>
      {isOpen && (
        <Dialog
          title="Keyboard shortcuts"
          onClose={close}
          actions={<button onClick={close}>Close</button>}
        >
          <dl class="facts shortcuts">
            {active.map(({ keys, description }) => (
              <>
                <dt class="row">
                  {keys.split(" ").map((key) => (
                    <kbd>{key}</kbd>
                  ))}
                </dt>
                <dd>{description}</dd>
              </>
            ))}
          </dl>
        </Dialog>
      )}
    </>
  );
}
