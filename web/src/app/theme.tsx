// The choice between the light and the dark theme. By default the console follows the system.
import { useState } from "preact/hooks";
import { text } from "../api/decode.ts";
import { readItem, writeItem } from "../lib/storage.ts";

const THEME_ITEM = "quorate-theme";

export function restoreTheme() {
  document.documentElement.dataset.theme = text(readItem("localStorage", THEME_ITEM)) || "system";
}

export function ThemeSwitch() {
  const [theme, setTheme] = useState(document.documentElement.dataset.theme);
  const choose = (chosen: string) => {
    writeItem("localStorage", THEME_ITEM, chosen);
    restoreTheme();
    setTheme(chosen);
  };
  return (
    <select aria-label="Theme" value={theme} onChange={(e) => choose(e.currentTarget.value)}>
      <option value="system">System theme</option>
      <option value="light">Light theme</option>
      <option value="dark">Dark theme</option>
    </select>
  );
}
