// Starts the console. The shared style sheets come first, so that a page's rules override them.
import "./ui/theme.css";
import "./ui/controls.css";
import "./ui/content.css";
import { render } from "preact";
import { App } from "./app/app.tsx";
import { restoreTheme } from "./app/theme.tsx";
import { startRouter } from "./lib/router.ts";
import { renewSession, takeSecret } from "./lib/session.ts";
import { startShortcuts } from "./lib/shortcuts.ts";

const secret = takeSecret(location.hash, "");
// Pasting a new link into an open tab changes only the fragment, which loads nothing by itself.
addEventListener("hashchange", ({ newURL, oldURL }) => {
  const pasted = takeSecret(new URL(newURL).hash, new URL(oldURL).hash);
  if (pasted !== undefined) renewSession(pasted);
});
restoreTheme();
startRouter();
startShortcuts();
document.getElementById("not-started")?.remove();
render(<App secret={secret} />, document.getElementById("app") ?? document.body);
